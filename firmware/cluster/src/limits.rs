//! Limits on everything that input can grow. A command that exceeds one is rejected with an error.

/// Nodes in a cluster.
pub const NODES: usize = 2_000;
/// Removed nodes on the deny list. The oldest are dropped first; their certificates have expired by
/// then.
pub const REMOVED_NODES: usize = 1_024;
/// Rejected pending nodes that are remembered.
pub const REJECTED_NODES: usize = 64;
/// Bytes in a host name that the cluster assigns.
pub const HOSTNAME_BYTES: usize = 63;
/// Addresses of one node.
pub const NODE_ADDRESSES: usize = 32;
/// Devices that a node reports.
pub const NODE_DEVICES: usize = 512;
/// Devices that a container uses.
pub const DEVICES: usize = 64;
/// Services in a cluster.
pub const SERVICES: usize = 1_000;
/// Ingress routes in a cluster.
pub const ROUTES: usize = 200;
/// Subnets that an administrator adds to the LAN.
pub const TRUSTED_SUBNETS: usize = 32;
/// The shortest prefix of such a subnet.
pub const TRUSTED_PREFIX: u8 = 7;
/// Secrets and configs in a cluster, together.
pub const SECRETS_AND_CONFIGS: usize = 1_000;
/// Bytes in the name of a secret or a config (Docker's limit).
pub const SECRET_OR_CONFIG_NAME_BYTES: usize = 64;
/// Bytes in a secret (Docker's limit).
pub const SECRET_BYTES: usize = 500 * 1_024;
/// Bytes in a config (Docker's limit).
pub const CONFIG_BYTES: usize = 1_000 * 1_024;
/// Bytes in all secrets and configs: every manager keeps them in memory and in each snapshot, and a
/// node may be sent all of them at once.
pub const SECRETS_AND_CONFIGS_BYTES: usize = 10 * 1_024 * 1_024;
/// Revisions that a stack keeps.
pub const STACK_REVISIONS: usize = 10;
/// Bytes in one revision of a stack.
pub const STACK_REVISION_BYTES: usize = 4 * 1_024 * 1_024;
/// Bytes in the revisions of all stacks, which every manager keeps in memory.
pub const STACKS_BYTES: usize = 16 * 1_024 * 1_024;
/// Bytes in a service's registry credentials. Cloud providers' tokens take several kilobytes.
pub const LOGIN_BYTES: usize = 32 * 1_024;
/// Stored registry logins.
pub const REGISTRY_LOGINS: usize = 64;
/// Notification channels.
pub const CHANNELS: usize = 16;
/// Bytes in one channel, including its template and certificates.
pub const CHANNEL_BYTES: usize = 16_384;
/// Undelivered notifications. A further one displaces the oldest.
pub const QUEUED_NOTIFICATIONS: usize = 50;
/// Announced problems. Further ones wait until one is resolved.
pub const ANNOUNCED_PROBLEMS: usize = 128;
/// Client credentials in a cluster. Every node stores all of them.
pub const CLIENT_CREDENTIALS: usize = 256;
/// Standalone containers on overlay networks.
pub const ATTACHED_CONTAINERS: usize = 5_000;
/// Overlay networks of one standalone container.
pub const OVERLAY_ATTACHMENTS: usize = 64;
/// DNS names of a standalone container on one network.
pub const ATTACHED_CONTAINER_NAMES: usize = 64;
/// Previous CAs that nodes may still rely on.
pub const FORMER_AUTHORITIES: usize = 4;
/// Bytes in a CA's certificate or private key.
pub const AUTHORITY_BYTES: usize = 8 * 1_024;
/// Networks in a cluster.
pub const NETWORKS: usize = 1_000;
/// The longest prefix of the ingress network, which needs an address for every node and task.
pub const INGRESS_PREFIX: u8 = 22;
/// The highest node number. The number is part of the node's mesh address.
pub const NODE_NUMBER: u16 = 2_000;
/// Replicas of one service.
pub const REPLICAS: u32 = 1_000;
/// Tasks in a cluster, history included.
pub const TASKS: usize = 200_000;
/// Volumes in a cluster, counting each node's copy of a name.
pub const VOLUMES: usize = 200_000;
/// Replicated volumes in a cluster. Each has a DRBD minor and a tunnel.
pub const REPLICATED_VOLUMES: u16 = 100;
/// Images known to a cluster.
pub const IMAGES: usize = 2_000;
/// Names of one image.
pub const IMAGE_NAMES: usize = 100;
/// Bytes in a name (service, node, label key).
pub const NAME_BYTES: usize = 63;
/// Bytes in a label's key, and in its value.
pub const LABEL_BYTES: usize = 4_096;
/// Labels on one object.
pub const LABELS: usize = 256;
/// Adopted disks and network shares.
pub const DISKS: usize = 32;
/// The password of a share.
pub const SHARE_PASSWORD_BYTES: usize = 512;
/// Entries of any list in a specification (environment, mounts, ports, constraints, arguments).
pub const LIST: usize = 1_024;
/// Bytes in any text of a specification.
pub const TEXT_BYTES: usize = 32_768;
/// Bytes in a serialised service specification.
pub const SPEC_BYTES: usize = 512 * 1_024;
/// Bytes in a message or error of a task; longer ones are truncated.
pub const MESSAGE_BYTES: usize = 512;
/// Progress messages that an OS rollout keeps.
pub const OS_ROLLOUT_MESSAGES: usize = 16;
/// Operations, including finished ones. A request starts one for each application.
pub const OPERATIONS: usize = 2_000;
/// Finished requests whose operations are kept.
pub const OPERATION_HISTORY: usize = 20;
/// Progress messages of one operation.
pub const OPERATION_MESSAGES: usize = 100;
/// Reports in one command.
pub const REPORTS: usize = 10_000;
/// The minimum memory limit of a container, as in Docker.
pub const MEMORY_BYTES_MIN: u64 = 4 * 1_024 * 1_024;
/// The minimum CPU limit of a container, in billionths of a core.
pub const NANO_CPUS_MIN: u64 = 1_000_000;
/// The maximum duration in a spec, in seconds: one year.
pub const SECONDS: u64 = 366 * 24 * 3_600;
/// Commands in one entry.
pub const COMMANDS: usize = 10_000;
/// The default number of terminal tasks retained per slot.
pub const TASK_HISTORY_DEFAULT: u32 = 5;
/// The maximum number of terminal tasks retained per slot.
pub const TASK_HISTORY: u32 = 100;

/// Truncates a message to the limit at a character boundary.
pub(crate) fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(MESSAGE_BYTES)]
}
