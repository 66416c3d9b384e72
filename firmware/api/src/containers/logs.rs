//! `GET /containers/{id}/logs`

use std::sync::Arc;

use axum::{
    extract::{Path, State},
    response::Response,
};
use bramble_containers::LogError;
use bramble_control::{
    Control, ControlError,
    containers::{Kind, Subject},
};
use futures_util::{StreamExt, stream};

use crate::{
    error::ApiError,
    logs::{Style, query},
    parameters::Parameters,
    streams,
};

pub(super) async fn logs(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let failed = |error: LogError| ControlError::internal(&error);
    let query = query(&parameters)?;
    let subject = Subject::find(&control, &name)?;
    let entries = match subject.kind {
        Kind::Standalone(container) => {
            if container.host.log_config.kind == "none" {
                let reason = "configured logging driver does not support reading";
                return Err(ControlError::Unsupported(reason.to_owned()).into());
            }
            let reader = control.engine.logs(container.id, query).map_err(failed)?;
            let entries = stream::unfold(reader, |mut reader| async move {
                Some((reader.next().await.transpose()?, reader))
            });
            entries.boxed()
        }
        Kind::Task(task) => match control.containers.log(task.id, query) {
            // The log of a stopped container may not have survived a reboot.
            Err(LogError::NotFound { .. }) if task.task.is_some_and(|task| task.awaits_start) => {
                stream::empty().boxed()
            }
            entries => entries.map_err(failed)?,
        },
    };
    let style = Style::parse(&parameters, subject.config.tty)?;
    let frames = entries.filter_map(move |entry| {
        std::future::ready(match entry {
            Ok(entry) => style.write(None, &entry),
            Err(error) => Some(style.encode_error(&format!("{error}\n"))),
        })
    });
    Ok(streams::respond(style.format.content_type(), frames))
}
