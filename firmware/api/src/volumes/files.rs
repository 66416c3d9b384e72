//! `/bramble/volumes/{name}/files`: single files of a volume or of its backups.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{FromRequestParts, Path, State, rejection::PathRejection},
    http::{HeaderName, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bramble_api_types::{
    files::{Existing, PAGE_ENTRIES, PAGE_ENTRIES_MAX, PageRequest, SavedFile, VERSION_HEADER},
    trash::ENTRY_HEADER,
    volume::FileInVolume,
};
use bramble_control::{
    Control, ControlError,
    backups::files::{Action, Backup, FileJob, ROUTE},
    transfers::reader,
    volumes::{
        catalog,
        files::{VolumeFile, stream},
    },
};
use bramble_storage::files::{Condition, Owner, Owners, VolumePath};

use crate::{
    body::JsonBody,
    error::ApiError,
    parameters::Parameters,
    routes::{Routes, Target},
    streams,
};

/// No browser renders or stores a response with these headers.
const OPAQUE: [(HeaderName, &str); 5] = [
    (header::CONTENT_TYPE, "application/octet-stream"),
    (header::CONTENT_DISPOSITION, "attachment"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
    (header::CACHE_CONTROL, "no-store"),
];

/// A request for the file at `path`.
pub(super) struct FileRequest {
    control: Arc<Control>,
    file: VolumeFile,
    parameters: Parameters,
}

/// Even names need write access, because volumes hold private data.
pub(super) fn routes() -> Routes {
    Routes::on(Target::NamedNode)
        .change("/bramble/volumes/{name}/file", get(stat))
        .change("/bramble/volumes/{name}/files", get(list).delete(remove))
        .change("/bramble/volumes/{name}/files/content", get(download).put(save))
        .change("/bramble/volumes/{name}/files/directory", post(create_directory))
        .change("/bramble/volumes/{name}/files/rename", post(rename))
        .change("/bramble/volumes/{name}/files/owner", post(set_owner))
        .change("/bramble/volumes/{name}/files/restore", post(restore))
        .and_on(Target::Local)
        .change(ROUTE, post(run_job))
        .and_on(Target::Leader)
        .read(catalog::OBSTACLE_ROUTE, get(obstacle))
}

/// `PUT /bramble/volumes/{name}/archive?path=[&owners=]`
pub(super) async fn copy_in(request: FileRequest, body: Body) -> Result<Response, ApiError> {
    let FileRequest { control, file, parameters } = request;
    let owners = match parameters.text("owners") {
        "" | "keep" => Owners::Keep,
        "inherit" => Owners::Inherit,
        "archive" => Owners::Archive,
        _ => return Err(invalid("owners", "keep, inherit or archive")),
    };
    let saved = file.copy_in(&control, reader(body), owners).await?;
    Ok(respond(saved, true))
}

/// The response to a change. It has a body only if there are warnings that the client accepts.
fn respond(saved: SavedFile, accepts_warnings: bool) -> Response {
    let entry = saved.trash.clone().map(|entry| [(ENTRY_HEADER, entry)]);
    match accepts_warnings && !saved.warnings.is_empty() {
        true => (entry, Json(saved)).into_response(),
        false => (StatusCode::NO_CONTENT, entry, ()).into_response(),
    }
}

impl FromRequestParts<Arc<Control>> for FileRequest {
    type Rejection = PathRejection;

    async fn from_request_parts(
        parts: &mut Parts,
        control: &Arc<Control>,
    ) -> Result<Self, PathRejection> {
        let Path(volume) = Path::from_request_parts(parts, control).await?;
        let parameters = Parameters::of(&parts.uri);
        let path = parameters.non_empty("path").unwrap_or("/").to_owned();
        Ok(Self { control: Arc::clone(control), file: VolumeFile { volume, path }, parameters })
    }
}

impl FileRequest {
    fn backup(&self) -> Option<Backup> {
        let owned = |key| self.parameters.get(key).map(str::to_owned);
        if let Some(id) = owned("offsite") {
            let id = if id == "latest" { String::new() } else { id };
            return Some(Backup::Offsite { id, repository: None });
        }
        Some(Backup::Stored {
            file: owned("backup")?,
            location: owned("location").unwrap_or_default(),
            holder: owned("holder").unwrap_or_else(|| self.control.cluster.node.to_string()),
        })
    }

    /// Refuses a change that names a backup, which would otherwise be made in the volume.
    fn for_change(self) -> Result<Self, ControlError> {
        match self.backup() {
            Some(_) => {
                Err(ControlError::BadRequest("the files of a backup cannot be changed".to_owned()))
            }
            None => Ok(self),
        }
    }

    async fn on_backup(self, backup: Backup, action: Action) -> Result<Response, ApiError> {
        let is_download = matches!(action, Action::Download);
        let job = FileJob {
            node: self.control.cluster.node.to_string(),
            file: self.file,
            backup,
            action,
        };
        let body = Body::from_stream(job.start(&self.control).await?);
        Ok(match is_download {
            true => (OPAQUE, body).into_response(),
            false => ([(header::CONTENT_TYPE, streams::JSON)], body).into_response(),
        })
    }
}

async fn stat(request: FileRequest) -> Result<Json<FileInVolume>, ApiError> {
    Ok(Json(request.file.stat(&request.control).await?))
}

async fn list(request: FileRequest) -> Result<Response, ApiError> {
    let FileRequest { control, file, parameters } = &request;
    let Ok(limit @ 1..=PAGE_ENTRIES_MAX) =
        parameters.non_empty("limit").map_or(Ok(PAGE_ENTRIES), str::parse)
    else {
        return Err(invalid("limit", &format!("1 to {PAGE_ENTRIES_MAX}")));
    };
    let [after, search] = ["after", "search"].map(|key| parameters.text(key).to_owned());
    let page = PageRequest { after, limit, search };
    if let Some(backup) = request.backup() {
        return request.on_backup(backup, Action::List(page)).await;
    }
    Ok(Json(file.run(control, "list", move |files, path| files.list(path, &page)).await?)
        .into_response())
}

async fn download(request: FileRequest) -> Result<Response, ApiError> {
    if let Some(backup) = request.backup() {
        return request.on_backup(backup, Action::Download).await;
    }
    let FileRequest { control, file, parameters } = request;
    if parameters.flag("edit") {
        let (bytes, version) = file.run(&control, "open", |files, path| files.read(path)).await?;
        return Ok((OPAQUE, [(VERSION_HEADER, version)], bytes).into_response());
    }
    let download = file.run(&control, "read", |files, path| files.download(path)).await?;
    let length = download.length.map(|length| [(header::CONTENT_LENGTH, length)]);
    Ok((OPAQUE, length, Body::from_stream(stream(download))).into_response())
}

async fn save(request: FileRequest, body: Body) -> Result<Json<SavedFile>, ApiError> {
    let FileRequest { control, file, parameters } = request.for_change()?;
    let condition = match parameters.get("version") {
        Some(version) => Condition::Version(version.to_owned()),
        None if parameters.flag("overwrite") => Condition::Any,
        None => Condition::Absent,
    };
    let data = reader(body);
    Ok(Json(
        file.run(&control, "save", move |files, path| files.save(path, &condition, data)).await?,
    ))
}

async fn create_directory(request: FileRequest) -> Result<StatusCode, ApiError> {
    let FileRequest { control, file, .. } = request.for_change()?;
    file.run(&control, "create", |files, path| files.create_directory(path)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn rename(request: FileRequest) -> Result<Response, ApiError> {
    let FileRequest { control, file, parameters } = request.for_change()?;
    let to = parameters.non_empty("to").ok_or_else(|| invalid("to", "the new path"))?.to_owned();
    let renamed = file.run(&control, "rename", move |files, path| {
        files.rename_path(path, &VolumePath::parse(&to)?)
    });
    Ok(respond(renamed.await?, parameters.flag("warnings")))
}

async fn remove(request: FileRequest) -> Result<Response, ApiError> {
    let FileRequest { control, file, parameters } = request.for_change()?;
    let accepts_warnings = parameters.flag("warnings");
    let removed = file.run(&control, "delete", move |files, path| {
        files.remove_path(path, parameters.flag("recursive"), parameters.flag("permanent"))
    });
    Ok(respond(removed.await?, accepts_warnings))
}

async fn set_owner(request: FileRequest) -> Result<StatusCode, ApiError> {
    let FileRequest { control, file, parameters } = request.for_change()?;
    let changed = file.run(&control, "set the owner of", move |files, path| {
        files.set_owner(path, Owner::parse(parameters.text("owner"))?, parameters.flag("recursive"))
    });
    changed.await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn restore(request: FileRequest) -> Result<Response, ApiError> {
    let backup =
        request.backup().ok_or_else(|| invalid("backup", "a stored backup, or `offsite`"))?;
    let existing = match request.parameters.text("existing") {
        "" => Existing::Refuse,
        "keep" => Existing::Keep,
        "replace" => Existing::Replace,
        _ => return Err(invalid("existing", "keep or replace")),
    };
    let to = request.parameters.non_empty("to").unwrap_or(&request.file.path).to_owned();
    request.on_backup(backup, Action::Restore(to, existing)).await
}

async fn run_job(
    State(control): State<Arc<Control>>,
    JsonBody(job): JsonBody<FileJob>,
) -> Result<Response, ApiError> {
    Ok((OPAQUE, Body::from_stream(Box::pin(job.run(&control)).await?)).into_response())
}

/// `GET /bramble/edit-obstacle?on=NODE&id=&name=`
async fn obstacle(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Option<String>>, ApiError> {
    let node = parameters.text("on").parse().map_err(|_| invalid("on", "a node ID"))?;
    let id = parameters.text("id").parse().map_err(|_| invalid("id", "a volume ID"))?;
    Ok(Json(catalog::obstacle(&control.cluster.state(), node, id, parameters.text("name"))))
}

fn invalid(parameter: &str, expected: &str) -> ApiError {
    ControlError::BadRequest(format!("invalid parameter `{parameter}`: expected {expected}")).into()
}
