//! `GET /containers/{id}/logs`

use std::{convert::Infallible, sync::Arc};

use axum::{
    body::{Body, Bytes},
    extract::{Path, State},
    http::header,
    response::{IntoResponse, Response},
};
use bramble_control::{Control, ControlError};
use futures_util::{StreamExt, stream};

use super::subject::{Kind, Subject};
use crate::{
    error::ApiError,
    logs::{Style, query},
    parameters::Parameters,
};

pub(super) async fn logs(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let failed = |error: bramble_containers::LogError| ControlError::internal(&error);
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
        Kind::Task(task) => control.containers.log(task.id, query).map_err(failed)?,
    };
    let style = Style::parse(&parameters, subject.config.tty)?;
    let frames = entries.filter_map(move |entry| {
        let frame = match entry {
            Ok(entry) => style.write(None, &entry),
            Err(error) => Some(style.complain(&format!("{error}\n"))),
        };
        std::future::ready(frame.map(|frame| Ok::<_, Infallible>(Bytes::from(frame))))
    });
    let content_type = [(header::CONTENT_TYPE, style.content_type())];
    Ok((content_type, Body::from_stream(frames)).into_response())
}
