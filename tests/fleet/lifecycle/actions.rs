//! The steps that a sequence consists of.

mod backups;
mod deployments;
mod losses;
mod maintenance;
mod neighbours;
mod rotation;
mod undo;
mod writers;

use self::rotation::Focus;
use super::{
    model::{DATABASE, UPLOADS},
    stack::TARGET,
    world::{Effect, World},
};

/// Runs public commands and returns what they must have done. If the action does not apply in the
/// current state, it returns `None` before its first command.
type Run = fn(&mut World) -> Option<Effect>;

pub(super) struct Action {
    pub(super) name: &'static str,
    /// Its relative frequency in seeded sequences.
    pub(super) weight: usize,
    /// Whether a fault may hit the command that it passes to [`World::perform`].
    pub(super) is_interruptible: bool,
    pub(super) run: Run,
}

pub(super) const ACTIONS: &[Action] = &[
    plain("deploy", 16, deployments::deploy),
    interruptible("edit", 3, deployments::edit),
    plain("slow-shutdown", 1, deployments::slow_shutdown),
    interruptible("rename-database", 3, deployments::rename_database),
    plain("rename-without-prune", 1, deployments::rename_without_prune),
    interruptible("remove-database", 2, deployments::remove_database),
    interruptible("add-database", 8, deployments::add_database),
    interruptible("toggle-worker", 2, deployments::toggle_worker),
    interruptible("failed-deploy", 1, deployments::failed_deploy),
    interruptible("update", 3, deployments::update),
    interruptible("bad-update", 3, deployments::bad_update),
    interruptible("rollback", 5, deployments::rollback),
    interruptible("stop", 2, deployments::stop),
    interruptible("start", 12, deployments::start),
    interruptible("restart", 2, deployments::restart),
    plain("remove-stack", 2, deployments::remove_stack),
    plain("prune", 4, maintenance::prune),
    plain("remove-volumes", 3, maintenance::remove_volumes),
    interruptible("move", 4, maintenance::move_volume),
    plain("move-to-target", 0, |world| maintenance::move_all(world, TARGET)),
    plain("move-off-target", 0, |world| maintenance::move_all(world, TARGET + 1)),
    plain("drain", 2, maintenance::drain),
    plain("power-cut", 1, maintenance::power_cut),
    plain("refusals", 2, maintenance::refusals),
    interruptible("backup-volumes", 3, backups::back_up_volumes),
    interruptible("download", 2, backups::download),
    interruptible("backup-stack", 4, backups::back_up_stack),
    interruptible("expire-backups", 2, |world| rotation::rotate(world, Focus::Expiry)),
    interruptible("prune-backups", 2, |world| rotation::rotate(world, Focus::Pruning)),
    plain("protect", 2, backups::protect),
    interruptible("backup-offsite", 2, backups::back_up_offsite),
    interruptible("restore-database", 1, |world| backups::restore_newest(world, DATABASE)),
    interruptible("restore-uploads", 1, |world| backups::restore_newest(world, UPLOADS)),
    interruptible("restore-any", 3, backups::restore_any),
    interruptible("restore-latest", 2, backups::restore_latest),
    interruptible("restore-stack", 5, backups::restore_stack),
    plain("restore-copy", 1, backups::restore_copy),
    interruptible("restore-offsite", 2, backups::restore_offsite),
    interruptible("undo", 6, undo::restore_entry),
    interruptible("rollback-with-data", 90, undo::roll_back_with_data),
    plain("delete-photo", 1, undo::delete_photo),
    plain("empty-trash", 1, undo::empty_trash),
    plain("exec", 4, writers::exec),
    interruptible("edit-file", 3, writers::edit_file),
    plain("rmi", 1, deployments::remove_image),
    plain("share", 3, |world| neighbours::share(world, true)),
    plain("share-read-only", 2, |world| neighbours::share(world, false)),
    plain("unshare", 5, neighbours::unshare),
    interruptible("restore-gallery", 5, |world| neighbours::restore_gallery(world, false)),
    interruptible("replace-shared", 3, |world| neighbours::restore_gallery(world, true)),
    plain("install", 1, neighbours::install),
    plain("rehearse", 3, losses::rehearse),
    plain("destroy-node", 1, losses::destroy_any_node),
    plain("destroy-database-node", 1, losses::destroy_database_node),
    plain("destroy-cluster", 1, losses::destroy_cluster),
];

const fn plain(name: &'static str, weight: usize, run: Run) -> Action {
    Action { name, weight, is_interruptible: false, run }
}

const fn interruptible(name: &'static str, weight: usize, run: Run) -> Action {
    Action { name, weight, is_interruptible: true, run }
}
