//! Sends secrets and configs a few at a time, so that they do not delay heartbeats on a slow link.
//! Tasks wait until theirs arrive.

use bramble_cluster::Assignment;

/// Maximum content bytes per message. A larger secret or config is sent alone.
const MESSAGE_BYTES: usize = 1_024 * 1_024;

/// Removes from `new` the secrets and configs that are not in `sent` and do not fit in one message.
/// Returns whether any were removed.
pub(super) fn hold_back(new: &mut Assignment, sent: Option<&Assignment>) -> bool {
    let all = new.secrets_and_configs.len();
    let mut bytes = 0;
    new.secrets_and_configs.retain(|key, object| {
        let is_sent = sent.is_some_and(|sent| sent.secrets_and_configs.contains_key(key));
        let length = if is_sent { 0 } else { object.content.len() };
        let has_capacity = is_sent || bytes == 0 || bytes + length <= MESSAGE_BYTES;
        bytes += if has_capacity { length } else { 0 };
        has_capacity
    });
    new.secrets_and_configs.len() < all
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{
        AssignedSecretOrConfig, SecretOrConfigId, SecretOrConfigRevision, Version,
    };

    use super::*;

    fn assignment(sizes: &[usize]) -> Assignment {
        let objects = sizes.iter().zip(1..).map(|(size, number)| {
            let source = SecretOrConfigRevision {
                id: SecretOrConfigId::from_random(number),
                revision: Version(1),
            };
            let content = vec![7; *size].into();
            (source, AssignedSecretOrConfig { content, has_templates: false })
        });
        Assignment { secrets_and_configs: objects.collect(), ..Assignment::default() }
    }

    #[test]
    fn all_secrets_and_configs_arrive_over_several_messages() {
        let all = assignment(&[MESSAGE_BYTES - 10, 10, 10, 2 * MESSAGE_BYTES, 10]);
        let mut sent: Option<Assignment> = None;
        let mut messages = Vec::new();
        loop {
            let mut next = all.clone();
            let is_behind = hold_back(&mut next, sent.as_ref());
            messages.push(
                next.secrets_and_configs.len()
                    - sent.map_or(0, |sent| sent.secrets_and_configs.len()),
            );
            sent = Some(next);
            if !is_behind {
                break;
            }
        }
        assert_eq!(messages, [2, 2, 1]);
        assert_eq!(sent, Some(all));
    }
}
