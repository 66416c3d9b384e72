//! Backups that a board makes by itself, as labels of a service or of a volume say.
//!
//! The board that has a volume looks every minute what is due. What labels of services say, the leader tells;
//! while there is none, what it told last counts. Each backup is due once: a board that was off then makes it
//! when it is back.

mod dump;
mod kept;
mod rules;

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{body::Body, extract::Request};
use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BackupRule, BackupTarget, Labels, NodeId, Timestamp, chain,
};
use bramble_containers::{BackupRecord, Volume};
use bramble_images::Compression;
use tokio::time::sleep;

pub(super) use self::{dump::Dump, kept::receive, rules::tell as tell_rules};
use self::{kept::Place, rules::Rules};
use super::{catalog, held::all_files};
use crate::{
    api::Api,
    containers::now,
    error::ApiError,
    forward, leader,
    transfers::{Pieces, written},
};

/// Between two looks at what is due.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// A backup that was due longer ago is not made up for: the next will come.
const LATE: Duration = Duration::from_secs(24 * 3_600);
/// Between two tries of one that failed.
const TRY_AGAIN: Duration = Duration::from_secs(600);

/// Looks after the volumes of this board for as long as it runs. `report` hears what is wrong, each time all of
/// it.
pub async fn look_after_volumes(api: Arc<Api>, report: impl Fn(Vec<String>) + Send) -> Infallible {
    let mut rules = Rules::default();
    loop {
        sleep(LOOK_AGAIN).await;
        report(look(&api, &mut rules).await);
    }
}

/// Makes the backups that are due, and says what is wrong.
async fn look(api: &Api, rules: &mut Rules) -> Vec<String> {
    let mut problems = Vec::new();
    let volumes = api.engine.volumes().list().await;
    if volumes.is_empty() {
        return problems;
    }
    if let Ok(told) = ask_rules(api).await {
        *rules = told;
    }
    for volume in volumes {
        let labels = rules.labels(&volume);
        let failed = |reason: String| format!("volume {} is not backed up: {reason}", volume.name);
        match BackupRule::of(&labels) {
            Ok(None) => {}
            Ok(Some(rule)) => {
                problems.extend(follow(api, &volume, &rule, &labels).await.err().map(failed));
            }
            Err(error) => problems.push(failed(error.to_string())),
        }
    }
    problems
}

async fn ask_rules(api: &Api) -> Result<Rules, ApiError> {
    let node = api.cluster.node;
    catalog::ask(api, &rules::path(node), |state| Ok(rules::of_services(state, node))).await
}

/// What a label of a volume or of its service says, if one does.
pub(super) async fn label(
    api: &Api,
    volume: &Volume,
    name: &str,
) -> Result<Option<String>, ApiError> {
    // A board that is in no cluster has no services.
    let rules = match ask_rules(api).await {
        Err(ApiError::Apart | ApiError::Seeking) => Rules::default(),
        rules => rules?,
    };
    Ok(rules.labels(volume).remove(name))
}

/// Makes a volume's backup if it is due; the error is why the last one was not made.
async fn follow(
    api: &Api,
    volume: &Volume,
    rule: &BackupRule,
    labels: &Labels,
) -> Result<(), String> {
    let (began, last) = (now(), volume.backup.clone().unwrap_or_default());
    let Some(due) = due(rule, &last, began) else { return last.error.map_or(Ok(()), Err) };
    let made = back_up(api, &volume.name, rule, labels, due).await;
    let record = match &made {
        Ok((file, bytes)) => BackupRecord {
            due,
            tried_at: began,
            made_at: now(),
            file: file.clone(),
            bytes: *bytes,
            error: None,
        },
        Err(error) => BackupRecord { due, tried_at: began, error: Some(error.to_string()), ..last },
    };
    if let Err(error) = api.engine.volumes().note_backup(&volume.name, record).await {
        tracing::warn!(volume = volume.name, %error, "a backup is not remembered");
    }
    made.map(drop).map_err(|error| error.to_string())
}

/// Which backup is to be made now, if any is. The first one is not waited for: it shows whether it works.
fn due(rule: &BackupRule, last: &BackupRecord, now: Timestamp) -> Option<Timestamp> {
    let (has_failed, is_first) = (last.error.is_some(), last.due == Timestamp::default());
    if has_failed && now.since(last.tried_at) < TRY_AGAIN {
        return None;
    }
    let newest = rule.schedule.last(now, now.since(last.due).min(LATE));
    let again = has_failed.then_some(last.due);
    newest.filter(|due| *due > last.due).or(again).or_else(|| is_first.then_some(now))
}

/// Makes a backup, and says where it is and how large.
async fn back_up(
    api: &Api,
    volume: &str,
    rule: &BackupRule,
    labels: &Labels,
    due: Timestamp,
) -> Result<(String, u64), ApiError> {
    let failure = Arc::new(OnceLock::new());
    let (body, extension) = match labels.get(BACKUP_COMMAND_LABEL) {
        Some(command) => {
            let dump = Dump::begin(api, volume, command).await?;
            (remembering(&failure, move |pieces| dump.write(pieces, Compression::Gzip)), "dump.gz")
        }
        None => {
            let files = all_files(api, volume, Compression::Gzip).await?;
            (remembering(&failure, files), "tar.gz")
        }
    };
    let file = kept::file_name(volume, due, extension);
    let (keep, of) = (rule.keep, volume.to_owned());
    let place = Place { of, file: file.clone(), keep };
    let bytes = match &rule.target {
        BackupTarget::Folder(folder) => kept::keep_in_folder(folder, place, body).await,
        BackupTarget::Volume { node, name, folder } => match other(api, node.as_deref()).await? {
            None => kept::keep_in_volume(api, name, folder, place, body).await,
            Some(node) => {
                let request = Request::put(place.path(name, folder)).body(body);
                let request = request.map_err(|error| ApiError::internal(&error))?;
                let answer = leader::success(forward::to(api, node, request).await?).await;
                answer.and_then(|answer| {
                    serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error))
                })
            }
        },
    };
    // Why it broke off here says more than that it broke off.
    let bytes = bytes.map_err(|error| match failure.get() {
        Some(reason) => ApiError::Internal(String::clone(reason)),
        None => error,
    })?;
    let target = rule.target.to_string();
    let slash = if target.ends_with([':', '/']) { "" } else { "/" };
    tracing::info!(volume, bytes, "a backup is at {target}{slash}{file}");
    Ok((format!("{target}{slash}{file}"), bytes))
}

/// A body that is written, and why it breaks off if it does.
fn remembering<E: std::error::Error + 'static>(
    failure: &Arc<OnceLock<String>>,
    write: impl FnOnce(Pieces) -> Result<(), E> + Send + 'static,
) -> Body {
    let failure = Arc::clone(failure);
    written(move |pieces| write(pieces).inspect_err(|error| drop(failure.set(chain(error)))))
}

/// The other board that is meant, if it is not this one.
async fn other(api: &Api, node: Option<&str>) -> Result<Option<NodeId>, ApiError> {
    let Some(name) = node else { return Ok(None) };
    let map = api.board.network_map();
    let named =
        map.boards.iter().find(|(id, board)| board.hostname == name || id.to_string() == name);
    let (id, _) =
        named.ok_or_else(|| ApiError::NotFound { kind: "node", name: name.to_owned() })?;
    Ok(Some(*id).filter(|id| *id != api.cluster.node))
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{BACKUP_LABEL, BACKUP_TARGET_LABEL};
    use serde_json::json;

    use super::*;
    use crate::fixture::World;

    const HOUR: u64 = 3_600_000;

    fn at(hours: u64) -> Timestamp {
        Timestamp::from_millis(hours * HOUR)
    }

    fn nightly() -> BackupRule {
        let labels = [("bramble.backup", "0 3 * * *"), ("bramble.backup.to", "/b")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        BackupRule::of(&Labels::from(labels)).expect("it is sound").expect("there is one")
    }

    #[test]
    fn a_backup_is_made_once_for_each_time_that_is_due() {
        let rule = nightly();
        let made = |due| BackupRecord { due, tried_at: due, made_at: due, ..Default::default() };
        assert_eq!(due(&rule, &BackupRecord::default(), at(50)), Some(at(27)), "the first at once");
        assert_eq!(due(&rule, &made(at(27)), at(50)), None, "that of the second day was made");
        assert_eq!(due(&rule, &made(at(27)), at(51)), Some(at(51)));
        assert_eq!(
            due(&rule, &made(at(27)), at(24 * 9)),
            Some(at(24 * 8 + 3)),
            "it was off for a week"
        );
    }

    #[tokio::test]
    async fn volumes_are_backed_up_as_their_labels_say_also_to_another_board() {
        let world = World::new(2);
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path().to_str().expect("a path");
        for (number, name, to) in [
            (2, "backups", ""),
            (1, "films", folder),
            (1, "songs", "board2/backups:of/songs"),
            (1, "lost", "/there/is/no/disk"),
        ] {
            let mut labels = Labels::new();
            if !to.is_empty() {
                labels.insert(BACKUP_LABEL.to_owned(), "@daily".to_owned());
                labels.insert(BACKUP_TARGET_LABEL.to_owned(), to.to_owned());
            }
            let asked = json!({"Name": name, "Labels": labels});
            assert_eq!(world.board(number).post("/volumes/create", &asked).await.status, 201);
        }
        let (api, mut rules) = (world.api(1), Rules::default());
        let problems = look(&api, &mut rules).await;
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].contains("lost") && problems[0].contains("/there/is/no/disk"));
        let count = |path: &std::path::Path| std::fs::read_dir(path).map_or(0, Iterator::count);
        assert_eq!(count(folder.as_ref()), 1);
        let there = world.board(2).get("/volumes/backups").await.json();
        let there = there["Mountpoint"].as_str().expect("a path").to_owned() + "/of/songs";
        assert_eq!(count(there.as_ref()), 1);
        assert_eq!(look(&api, &mut rules).await.len(), 1, "what fails is told until it is mended");
        assert_eq!(count(folder.as_ref()), 1, "each is due once");
        let listed = world.board(2).get("/bramble/volumes?node=board1").await.json();
        let songs = listed.as_array().and_then(|all| all.iter().find(|it| it["Name"] == "songs"));
        let backup = &songs.expect("it is there")["Backup"];
        assert!(
            backup["File"].as_str().is_some_and(|it| it.starts_with("board2/backups:of/songs/"))
        );
    }

    #[test]
    fn one_that_failed_is_tried_again_after_a_while() {
        let failed = BackupRecord {
            due: at(27),
            tried_at: at(27),
            error: Some("full".to_owned()),
            ..BackupRecord::default()
        };
        assert_eq!(due(&nightly(), &failed, at(27) + Duration::from_secs(60)), None);
        assert_eq!(due(&nightly(), &failed, at(28)), Some(at(27)));
    }
}
