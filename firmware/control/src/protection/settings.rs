//! Translates between backup policies and their wire types.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::protection::{BackupSettings, EffectiveBackups};
use bramble_cluster::{
    BACKUP_LABEL, BackupFormat, BackupPolicy, BackupRule, ClusterState, Feature, Labels, NodeId,
    Volume,
};
use bramble_planner::backup::{
    ServiceRules, effective_labels,
    policy::{AUTOMATIC_KEY, NIGHTLY, REASON_KEY, default_labels, format_for},
    service_rules,
};

use crate::ControlError;

/// The value of `Schedule` that lets the cluster choose.
const AUTOMATIC: &str = "auto";

/// Applies settings to a policy, or to the defaults. An empty target returns to the automatic one.
pub(super) fn merged(
    state: &ClusterState,
    new: BackupSettings,
    old: Option<&BackupPolicy>,
) -> Result<BackupPolicy, ControlError> {
    let format = new.format.as_deref().map(str::parse::<BackupFormat>).transpose();
    let format = format.map_err(ControlError::BadRequest)?;
    if new.keep_tiered && new.keep.is_some() {
        return Err(ControlError::BadRequest("specify either Keep or KeepTiered".to_owned()));
    }
    if format.is_some() || new.keep_tiered || new.schedule.as_deref() == Some(AUTOMATIC) {
        state.require(Feature::Repositories)?;
    }
    let is_supported = state.supports(Feature::Repositories);
    let mut policy = old.cloned().unwrap_or_else(|| BackupPolicy {
        schedule: NIGHTLY.to_owned(),
        is_automatic: is_supported,
        is_tiered: is_supported,
        ..BackupPolicy::default()
    });
    if let Some(schedule) = new.schedule {
        policy.is_automatic = schedule == AUTOMATIC;
        // The default count would cover only hours.
        policy.is_tiered |= policy.is_automatic && policy.keep.is_none();
        policy.schedule = if policy.is_automatic { NIGHTLY.to_owned() } else { schedule };
    } else if new.keep.is_some() {
        // In earlier releases, a count alone means that many nights.
        policy.is_automatic = false;
    }
    if new.keep_tiered || new.keep.is_some() {
        policy.is_tiered = new.keep_tiered;
        policy.keep = new.keep;
    }
    policy.time_zone = new.time_zone.or(policy.time_zone);
    policy.target = new.target.or(policy.target).filter(|target| !target.is_empty());
    policy.format = format.or(policy.format);
    Ok(policy)
}

/// The settings of the default policy, with only the keys that earlier clients accept.
pub(super) fn of_default(state: &ClusterState) -> Option<BackupSettings> {
    let policy = state.protection()?.default.as_ref()?;
    Some(BackupSettings {
        schedule: default_labels(state, policy).remove(BACKUP_LABEL),
        time_zone: policy.time_zone.clone(),
        target: policy.target.clone(),
        keep: policy.keep,
        ..BackupSettings::default()
    })
}

/// The effect of the default policy.
pub(super) fn default_backups(state: &ClusterState) -> Option<EffectiveBackups> {
    effective(&default_labels(state, state.protection()?.default.as_ref()?))
}

/// The backups of volumes, from the rules that their nodes follow. `rules` caches those.
pub(super) fn of_volumes(
    state: &ClusterState,
    volumes: &[&Volume],
    rules: &mut BTreeMap<NodeId, ServiceRules>,
) -> BTreeSet<EffectiveBackups> {
    let backups = volumes.iter().filter_map(|volume| {
        let rules = rules.entry(volume.node).or_insert_with(|| service_rules(state, volume.node));
        effective(&effective_labels(rules, &volume.copy.name, &volume.copy.labels))
    });
    backups.collect()
}

/// Describes a rule; `None` if it has no valid schedule.
pub(super) fn effective(labels: &Labels) -> Option<EffectiveBackups> {
    let rule = BackupRule::of(labels).ok()??;
    let reason = labels.get(REASON_KEY).map_or("a label sets this schedule", String::as_str);
    Some(EffectiveBackups {
        schedule: labels.get(BACKUP_LABEL)?.clone(),
        reason: reason.to_owned(),
        is_automatic: labels.contains_key(AUTOMATIC_KEY),
        format: format_for(labels, &rule.target).into(),
        retention: rule.keep.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_without_a_schedule_stays_nightly() {
        let state = ClusterState::default();
        let automatic = merged(&state, BackupSettings::default(), None).unwrap();
        let count = || BackupSettings { keep: Some(7), ..BackupSettings::default() };
        for old in [None, Some(&automatic)] {
            let policy = merged(&state, count(), old).unwrap();
            assert!(!policy.is_automatic && policy.schedule == NIGHTLY, "{policy:?}");
        }
        let explicit = BackupSettings { schedule: Some(AUTOMATIC.to_owned()), ..count() };
        assert!(merged(&state, explicit, None).unwrap().is_automatic);
    }

    #[test]
    fn only_new_policies_and_explicit_requests_get_the_new_defaults() {
        let state = ClusterState::default();
        let new = merged(&state, BackupSettings::default(), None).unwrap();
        assert!(new.is_automatic && new.is_tiered);

        let schedule = Some(NIGHTLY.to_owned());
        let explicit = BackupSettings { schedule, keep: Some(3), ..BackupSettings::default() };
        let fixed = merged(&state, explicit, Some(&new)).unwrap();
        let stored = BackupPolicy { schedule: NIGHTLY.to_owned(), ..BackupPolicy::default() };
        assert_eq!(merged(&state, BackupSettings::default(), Some(&stored)).unwrap(), stored);
        assert_eq!(fixed, BackupPolicy { keep: Some(3), ..stored });

        let schedule = Some(AUTOMATIC.to_owned());
        let reset = BackupSettings { schedule, keep_tiered: true, ..BackupSettings::default() };
        assert_eq!(merged(&state, reset, Some(&fixed)).unwrap(), new);
    }

    #[test]
    fn an_automatic_schedule_brings_tiers_unless_a_count_is_stored() {
        for keep in [None, Some(7)] {
            let old =
                BackupPolicy { schedule: NIGHTLY.to_owned(), keep, ..BackupPolicy::default() };
            let new = BackupSettings {
                schedule: Some(AUTOMATIC.to_owned()),
                ..BackupSettings::default()
            };
            let policy = merged(&ClusterState::default(), new, Some(&old)).unwrap();
            assert_eq!(policy.is_tiered, keep.is_none());
            assert_eq!(policy.keep, keep);
        }
    }
}
