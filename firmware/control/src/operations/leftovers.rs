//! Removes what an uninstalled application has left.

use bramble_api_types::escape;
use bramble_cluster::{Command, ReplicationCommand};
use bramble_planner::operation::uninstall::Leftover;
use hyper::Method;
use serde::de::IgnoredAny;

use crate::{
    Control, ControlError, networks,
    peer::{self, Call},
    volumes::{self, RemoveOptions},
};

/// Makes one attempt. The cluster state shows whether it has succeeded.
pub(super) async fn remove(control: &Control, leftover: Leftover) -> Result<(), ControlError> {
    match leftover {
        Leftover::Replicas(id) => {
            let command: Command = ReplicationCommand::Disable { id }.into();
            control.cluster.change(command).await.map(drop)
        }
        Leftover::Network(id) => networks::remove(control, &id.to_string()).await,
        Leftover::Volume(id) => {
            let state = control.cluster.state();
            let Some(volume) = state.volumes().get(id) else { return Ok(()) };
            let name = &volume.copy.name;
            // Anything that was written since the volume was emptied goes to the trash too.
            if volume.node == control.cluster.node {
                let options =
                    RemoveOptions { force: true, delete_backups: false, uses_trash: true };
                return volumes::remove(control, name, options).await;
            }
            let path = format!("/bramble/volumes/{}?force=1&trash=1", escape(name));
            let call = Call::new(Method::DELETE, path);
            peer::call::<IgnoredAny>(control, volume.node, &call).await.map(drop)
        }
    }
}
