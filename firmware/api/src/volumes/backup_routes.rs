//! Routes for backups, restores and the files in a volume.

use axum::routing::{get, post, put};

use super::{backup, files};
use crate::routes::{Answerer, Routes};

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::NamedBoard)
        .change("/bramble/volumes/{name}/archive", get(files::copy_out).put(files::copy_in))
        .change("/bramble/volumes/{name}/file", get(files::look))
        .change("/bramble/volumes/{name}/restore", post(files::restore))
        .change("/bramble/volumes/{name}/backups", put(backup::receive))
        .and_by(Answerer::Leader)
        .read("/bramble/backups", get(backup::tell_rules))
}
