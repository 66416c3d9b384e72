// Generated from firmware/api-types by `cargo dashboard-types`. Do not edit.

export type AcmeConfig = {
  Enabled: boolean,
  Directory: string,
  CaCertificates: string,
  Email: string,
  DnsProvider: string,
  DnsApi: string,
  DnsResolvers: Array<string>,
  Wildcards: Array<string>,
};

export type AcmeStatus = {
  Settings: AcmeConfig,
  Certificates: Array<CertificateStatus>,
};

export type Action = "create" | "change" | "remove";

export type AddedSharedFolder = {
  Path: string,
  Warnings: Array<string>,
};

export type App = {
  Source: string,
  ID: string,
  Name: string,
  Title: string,
  Tagline: string,
  Category: string,
  Developer: string,
  Version: string,
  HasIcon: boolean,
  Stacks: Array<string>,
  Recommendation: Recommendation | null,
};

export type AppDetails = {
  Description: string,
  Tips: string,
  ReleaseNotes: string,
  UpdatedAt: string,
  Website: string,
  Repository: string,
  Documentation: string,
  Screenshots: number,
  Images: Array<string>,
  Digest: string,
  Credit: Source,
  Stack: string,
  ReusesData: boolean,
  Questions: Questions,
  Source: string,
  ID: string,
  Name: string,
  Title: string,
  Tagline: string,
  Category: string,
  Developer: string,
  Version: string,
  HasIcon: boolean,
  Stacks: Array<string>,
  Recommendation: Recommendation | null,
};

export type AppStatus = {
  Update: AppUpdate | null,
  Error: string | null,
  Stack: string,
  Source: string,
  ID: string,
  Title: string,
  HasIcon: boolean,
  Version: string,
  Host: string,
  Path: string,
  FirstSteps: Array<string>,
};

export type AppUpdate = {
  Version: string,
  Digest: string,
  ReleaseNotes: string,
  Questions: Questions,
};

export type AppUpdates = {
  IsAutomatic: boolean,
  Applications: Array<UpdateCheck>,
};

export type ApplicationMount = {
  Service: string,
  Target: string,
  Name: string,
  Class: MountClass,
  Nodes: Array<string>,
  OtherUsers: Array<string>,
  SharedFolder?: string | null,
};

export type ApplicationStatus = {
  Name: string,
  IsProtected: boolean,
  Loss: DataLoss,
  Message: string,
  FailsOver: boolean,
  Obstacle: string,
  IsRunning: boolean,
  Volumes: Array<DataStatus>,
  BackupTime?: string | null,
  LastBackup?: SurvivingBackup | null,
  Mounts: Array<ApplicationMount>,
  Backups: Array<EffectiveBackups>,
};

export type AutoUpdate = {
  Window: string,
  TimeZone: string,
  DelaySeconds: number | null,
};

export type Availability = "active" | "pause" | "drain";

export type AvailableUpdate = {
  Stack: string,
  NewerTag: string | null,
  MajorTag: string | null,
  AppVersion: string | null,
  Notes: Array<string>,
  Service: string,
  Image: string,
  Running: string | null,
  Latest: string | null,
  State: ImageState,
};

export type BackupFile = {
  File: string,
  VolumeID: string,
  CreatedAt: string,
  Bytes: number,
  Location: string,
  NodeID: string,
  Hostname: string,
  Medium: unknown,
  IsRolledBack: boolean,
  IsOrphaned: boolean,
  Snapshot?: SnapshotStatus | null,
};

export type BackupFormat = "archive" | "repository";

export type BackupSchedule = {
  When: string,
  Reason?: string | null,
  TimeZone: string | null,
  Target: string,
  Keep: number,
  Tiers?: string | null,
  Service: string | null,
};

export type BackupSettings = {
  Schedule: string | null,
  TimeZone: string | null,
  Target: string | null,
  Keep: number | null,
  KeepTiered?: boolean,
  Format?: string | null,
};

export type BrowserSession = {
  browser: string | null,
  system: string | null,
  address: string | null,
};

export type Catalog = {
  Apps: Array<App>,
  Sources: Array<Source>,
};

export type CertificateState = "valid" | "pending" | "failed" | "expired" | "off";

export type CertificateStatus = {
  Name: string,
  State: CertificateState,
  Expires: string | null,
  Renews: string | null,
  Ordering: boolean,
  Message: string,
};

export type Change = {
  Action: Action,
  Kind: ObjectKind,
  Name: string,
  Differences: Array<Difference>,
};

export type ChannelProtocol = "ntfy" | "webhook" | "email" | "ping";

export type CheckpointVolume = {
  Name: string,
  Node: string,
  Bytes: number,
  Excluded: Array<string>,
  NeedsChoice: boolean,
};

export type Cluster = {
  has_quorum: boolean,
  problems: Array<Problem> | null,
  conditions: Array<Condition> | null,
  time_zone?: string | null,
};

export type Condition = {
  key: string,
  kind: ProblemKind,
  subject: Subject,
  severity: Severity,
  since: number,
  title: string,
  cause: string,
  detail: string,
  remedies: Array<Remedy>,
  consequences: Array<Consequence>,
  link: string,
  task: string | null,
  is_planned: boolean,
};

export type Consent = {
  ID: string,
  Kind: string,
  Services: Array<string>,
  Description: string,
  IsOptional: boolean,
};

export type Consequence = {
  key: string,
  subject: Subject,
  text: string,
};

export type DataLocation = {
  Uuid: string,
  IsMissing: boolean,
  IsMoving: boolean,
  Error: string,
};

export type DataLoss = "nothing" | "since_backup" | "unknown" | "everything";

export type DataMount = {
  Service: string,
  Slot: number | null,
  Target: string,
  Subpath: string,
};

export type DataState = "new" | "supplied" | "exists" | "unsupported";

export type DataStatus = {
  Name: string,
  Node: string,
  State: Redundancy,
  Reason: string,
};

export type DataVolume = {
  Volume: string,
  Mounts: Array<DataMount>,
  NodeID: string,
  Hostname: string,
  File: string | null,
  State: DataState,
  Reason: string,
  Origin: string | null,
  Upload: string,
};

export type Decision = {
  at: string,
  text: string,
};

export type DesiredState = "running" | "shutdown" | "remove";

export type Device = {
  Name: string,
  Parent: string,
  Size: number,
  Model: string,
  FileSystem: string,
  Uuid: string,
  Label: string,
  Usage: string,
  Identity: string,
};

export type Difference = {
  Field: string,
  Old: string,
  New: string,
};

export type DiskList = {
  Disks: Array<DiskStatus>,
  Nodes: Array<NodeDisks>,
  Unanswered?: Array<string>,
};

export type DiskStatus = {
  Name: string,
  Path: string,
  FileSystem: string,
  Source: string,
  Node: string,
  ReadOnly: boolean,
  State: MountState,
  Message: string,
  Size: number,
  Free: number,
  Services: Array<string>,
  Containers: Array<string>,
};

export type Driver = {
  Name: string,
  Options?: { [key in string]: string },
};

export type EffectiveBackups = {
  Schedule: string,
  Reason: string,
  IsAutomatic: boolean,
  Format: BackupFormat,
  Retention: string,
};

export type EncryptionStatus = {
  IsEnabled: boolean,
  Unencrypted: Array<string>,
};

export type ErrorDetail = "whole" | { "line": number } | { "key": string } | { "missing_file": string };

export type ErrorLocation = {
  file: string,
  line: number,
  key: string,
  reason: string,
  missing: string | null,
  detail: ErrorDetail,
};

export type Fact = {
  about: string,
  text: string,
};

export type FileAttributes = {
  Mode: string,
  Modified: number,
};

export type FileEntry = {
  Name: string,
  Kind: FileKind,
  Size: number,
  Mode: number,
  UID: number,
  GID: number,
  ModifiedAt: string,
  Target: string,
};

export type FileKind = "file" | "directory" | "link" | "special";

export type FilePage = {
  Entry: FileEntry,
  Entries: Array<FileEntry>,
  Total: number,
  Next: string | null,
  IsSingleFile: boolean,
};

export type Finding = "fine" | "noted" | "broken";

export type ImageChange = {
  Service: string,
  Old: string,
  New: string,
};

export type ImageState = "current" | "outdated" | "pinned" | "unknown";

export type IngressStatus = {
  Routes: Array<Route>,
  Proxy: Proxy | null,
  Problems: Array<string>,
  Lan: Array<string>,
  Routers: Array<string>,
  Settings: ProxySettings,
};

export type Installation = {
  Plan: StackPlan,
  URL: string | null,
  Notes: Array<string>,
  Tips: string,
  TipsWithPasswords: string,
  Logins: Array<Login>,
  Passwords: { [key in string]: string },
  ProtectionError: string | null,
};

export type InstalledApp = {
  Stack: string,
  Source: string,
  ID: string,
  Title: string,
  HasIcon: boolean,
  Version: string,
  Host: string,
  Path: string,
  FirstSteps: Array<string>,
};

export type ListedBackup = {
  MadeAt: string,
  File: string,
  Bytes: number,
  Error?: string | null,
};

export type ListedChannel = {
  Name: string,
  Kind: ChannelProtocol,
  Queued: number,
  Error: string | null,
};

export type ListedChannels = {
  Channels: Array<ListedChannel>,
  Warnings: Array<string>,
  DashboardUrl: string,
};

export type ListedCredential = {
  id: string,
  name: string,
  is_read_only: boolean,
  is_metrics_only: boolean,
  created_at: string,
  expires_at: string,
  has_expired: boolean,
  session?: BrowserSession | null,
};

export type ListedLogin = {
  Registry: string,
  Username: string,
  UpdatedAt: string,
  Services: Array<string>,
};

export type ListedSettings = {
  Values: { [key in string]: string },
  HasMqttPassword: boolean,
  MqttOverrides: Array<string>,
};

export type LocalCaStatus = {
  Enabled: boolean,
  Certificate: string,
  Fingerprint: string,
  Permitted: Array<string>,
};

export type Location = {
  ID: string,
  Uses: Array<string>,
  Default: string,
  Private: string,
  SharedFolders: Array<string>,
};

export type Login = {
  ID: string,
  User: string | null,
};

export type MountClass = "system" | "temporary" | "remote" | "data" | "view" | "input";

export type MountState = "mounted" | "mounting" | "checking" | "missing" | "failed" | "unreachable";

export type MountStatus = {
  Name: string,
  State: MountState,
  Message: string,
  Size: number,
  Free: number,
  Containers: Array<string>,
};

export type Node = {
  id: string,
  name: string,
  role: NodeRole,
  availability: Availability,
  state: NodeState,
  since: number,
  message: string,
  has_left: boolean,
  addresses: Array<string>,
  architecture: string,
  version: string,
  problems: string | null,
};

export type NodeDisks = {
  Node: string,
  Devices: Array<Device>,
  Mounts: Array<MountStatus>,
  Data: DataLocation | null,
};

export type NodeRole = "leader" | "manager" | "worker" | "witness";

export type NodeState = "unknown" | "ready" | "down";

export type ObjectKind = "config" | "network" | "secret" | "service" | "volume";

export type OffsiteRepository = {
  Address: string,
  RecoveryKey: string,
  Environment: { [key in string]: string },
  SshKey: string,
  KnownHosts: string,
  CaCertificate: string,
  Image: string,
  MemoryBytes: number,
};

export type OffsiteSettings = {
  Repository: OffsiteRepository,
  Schedule: string,
  TimeZone: string,
  Keep: number,
  KeepWeekly: number,
  AppendOnly: boolean,
  MaxPauseSeconds: number,
  Exclude: Array<string>,
};

export type OffsiteStatus = {
  Settings: OffsiteSettings | null,
  Running: boolean,
  Requested: number,
  Answered: number,
  LastBackup: string,
  SucceededAt: string | null,
  AddedBytes: number,
  Error: string | null,
  Incomplete: boolean,
  Warnings: Array<string>,
};

export type OperationKind = "restore" | "update" | "rollback" | "uninstall";

export type OperationPhase = "staging" | "stopping" | "loading" | "switching" | "trying" | "undoing" | "finishing" | "finished";

export type OperationState = "running" | "succeeded" | "failed";

export type OperationStatus = {
  ID: string,
  Kind: OperationKind,
  Stacks: Array<string>,
  Volumes: Array<string>,
  CreatedAt: string,
  State: OperationState,
  Phase: OperationPhase,
  Activity: Array<string>,
  Progress: Array<string>,
  Error: string | null,
  Question: string | null,
};

export type OsFailure = {
  version: string,
  reason: string,
  at: number,
};

export type OsStatus = {
  is_appliance: boolean,
  problem?: string | null,
  board: string,
  version: string,
  counter: number,
  slot: string,
  default_slot: string,
  is_trial: boolean,
  backend: string,
  staged?: string | null,
  staged_counter?: number | null,
  failure?: OsFailure | null,
  channel?: string | null,
  trusted_keys?: Array<string>,
};

export type OsUpdates = {
  is_automatic: boolean,
  source: UpdateSource | null,
  url: string | null,
  checked_at: string | null,
  error: string | null,
  version: string | null,
  notes: string,
  nodes: Array<string>,
};

export type Outcome = "unknown" | "pending" | "succeeded" | "failed";

export type Password = {
  ID: string,
  Uses: Array<string>,
  IsGenerated: boolean,
  IsInternal: boolean,
};

export type PathPart = "service" | "name" | "task" | "port" | "firewall";

export type PendingNode = {
  id: string,
  name: string,
  address: string,
  is_admitted: boolean,
  is_rejected: boolean,
  model: string,
  serial: string,
  mac: string,
};

export type PlannedAction = "replicate" | "replicated" | "backup" | "exclude" | "cache";

export type PlannedData = {
  Name: string,
  Node: string,
  Action: PlannedAction,
  Bytes: number,
  Size: number,
  IsPartial: boolean,
};

export type Port = {
  published: number,
  target: number,
  protocol: PortProtocol,
};

export type PortProtocol = "tcp" | "udp" | "sctp";

export type PrivateFiles = {
  Stack: string,
  Targets: Array<string>,
  SharedFolders: Array<string>,
  IsMoving: boolean,
  Error: string,
};

export type Problem = {
  kind: ProblemKind,
  label: string,
  object: SubjectKind,
  id: string,
  name: string,
  text: string,
  is_starting?: boolean,
};

export type ProblemKind = "address_unheld" | "backup_damaged" | "backup_failed" | "backup_no_target" | "backup_shrank" | "backup_target_failed" | "backup_target_filling" | "backup_thinned" | "backup_unprotected" | "backup_unverified" | "boot" | "certificates" | "cgroups" | "clock" | "configuration" | "corruption" | "crash_loop" | "data_at_risk" | "degraded" | "disk" | "disk_without_node" | "disks" | "duplicate_name" | "firewall" | "floating_ip_taken" | "ingress" | "lan_changed" | "logs" | "mdns" | "memory" | "memory_pressure" | "mqtt" | "network" | "newer_data" | "no_quorum" | "node_down" | "node_warning" | "notifications" | "offsite" | "operations" | "os_update" | "out_of_memory" | "ports" | "power" | "proxy" | "repaired_files" | "restarts_exhausted" | "retirement_stopped" | "retirement_waiting" | "route_closed" | "slow_disk" | "stack_backup_failed" | "stack_updates" | "task_failed" | "trash" | "trashed_data" | "unmounted_data" | "update_paused" | "update_window_idle" | "volume_degraded" | "volume_unavailable" | "volumes";

export type ProtectionPlan = {
  Items: Array<PlannedData>,
  SecondNode: string,
  ReplicationUnavailable: string,
  Schedule: string,
  Target: string,
  Backups: EffectiveBackups | null,
  DowntimeSeconds: number,
  SyncSeconds: number,
  Ties: Array<string>,
  Refusal: string,
};

export type ProtectionStatus = {
  Default: BackupSettings | null,
  DefaultBackups: EffectiveBackups | null,
  Applications: Array<ApplicationStatus>,
  CanFailOver: boolean,
  Encryption: EncryptionStatus,
};

export type Proxy = {
  Service: string,
  Running: number,
  Desired: number,
};

export type ProxySettings = {
  Image: string,
  HttpPort: number,
  HttpsPort: number,
  TrustedSubnets: Array<string>,
  TrustedProxies?: Array<string>,
};

export type Questions = {
  Passwords: Array<Password>,
  Settings: Array<Setting>,
  Locations: Array<Location>,
  Consents: Array<Consent>,
};

export type Readings = {
  cpu_percent: number,
  memory_used_bytes: number,
  memory_total_bytes: number,
  temperature_celsius: number | null,
  disk_used_bytes: number,
  disk_total_bytes: number,
  uptime_seconds: number,
};

export type Recommendation = {
  Position: number,
  Purpose: string,
  Summary: string,
  FirstSteps: Array<string>,
};

export type Redundancy = "plain" | "excluded" | "converting" | "syncing" | "degraded" | "redundant";

export type Remedy = {
  action: RemedyAction,
  target: string,
  label: string,
  command: string,
};

export type RemedyAction = "view_logs" | "edit_files" | "restart_service" | "rollback_service" | "rollback_stack" | "edit_stack" | "restore_volume" | "back_up_volume" | "use_copies" | "dismiss_copies" | "remove_node" | "activate_node" | "prune_images" | "view_node_logs" | "renumber" | "retire_node" | "run_command" | "inspect";

export type ReplicaStatus = {
  NodeID: string,
  Hostname: string,
  IsPrimary: boolean,
  IsInSync: boolean,
  IsReachable: boolean,
  Error: string,
};

export type Replication = {
  ID: string,
  Name: string,
  Version: number,
  State: ReplicationState,
  Message: string,
  Size: number,
  RequestedSize: number,
  Epoch: number,
  SyncPercent?: number | null,
  Copies: Array<ReplicaStatus>,
  Error: string,
  IsVerifying: boolean,
  VerifiedAt?: string | null,
  DifferingBytes: number,
  DifferingFiles: Array<string>,
};

export type ReplicationState = "healthy" | "converting" | "reverting" | "mounting" | "syncing" | "degraded" | "failing_over" | "unavailable" | "plain" | "unknown";

export type RetirementObstacle = {
  item: string,
  reason: string,
};

export type RetirementPlan = {
  successor: string,
  successor_address: string,
  steps: Array<string>,
  obstacles: Array<RetirementObstacle>,
};

export type Revision = {
  Revision: number,
  CreatedAt: string,
  Restores: number | null,
  Size: number,
  Images: { [key in string]: string },
  Outcome: Outcome,
  Error: string | null,
};

export type Rollout = {
  id: number,
  version: string,
  nodes: Array<string>,
  state: 'running' | 'cancelling' | 'finished' | 'stopped' | 'cancelled',
  messages: Array<[number, string]>,
};

export type RolloutStatus = {
  is_replicated: boolean,
  rollout: Rollout | null,
};

export type Route = {
  Host: string,
  Url: string,
  Service: string,
  ServiceID: string,
  Port: number,
  UpstreamTls: boolean,
  ProxySource: string,
  Public: boolean,
  State: RouteState,
  Message: string,
  Certificate: RouteCertificate | null,
};

export type RouteCertificate = {
  State: CertificateState,
  Expires: string | null,
  Message: string,
};

export type RouteState = "ready" | "starting" | "stopped" | "unavailable" | "blocked";

export type SecretOrConfig = {
  ID: string,
  Version: Version,
  CreatedAt: string,
  UpdatedAt: string,
  Spec: SecretOrConfigSpec,
};

export type SecretOrConfigSpec = {
  Name: string,
  Labels: { [key in string]: string },
  Data?: string,
  Driver?: Driver | null,
  Templating?: Driver | null,
};

export type SelfTest = {
  is_running: boolean,
  current: string | null,
  rows: Array<SelfTestRow>,
  report: string,
};

export type SelfTestResult = "passed" | "failed" | "undecided";

export type SelfTestRow = {
  check: string,
  result: SelfTestResult,
  detail: string,
};

export type Service = {
  id: string,
  name: string,
  stack: string | null,
  image: string,
  mode: ServiceMode,
  running: number,
  desired: number,
  completed: number,
  ports: Array<Port>,
  update: Update | null,
  can_roll_back: boolean,
  version: number,
  stack_revision: number | null,
  is_stopped: boolean,
  schedule: string | null,
  host_ports: Array<number>,
  urls: Array<string>,
  is_proxy: boolean,
  shared_folder?: string | null,
};

export type ServiceMode = "replicated" | "global" | "replicated-job" | "global-job";

export type Setting = {
  ID: string,
  IsRequired: boolean,
  IsSecret: boolean,
};

export type Severity = "critical" | "warning" | "info";

export type SharedFolderList = {
  SharedFolders: Array<SharedFolderStatus>,
  Places: Array<StoragePlace>,
  Private: Array<PrivateFiles>,
  IsSharing: boolean,
};

export type SharedFolderStatus = {
  Name: string,
  Place: string,
  Path: string,
  Node: string,
  Stack: string,
  IsOnShare: boolean,
  HasBackups: boolean,
  Outage: string,
  Applications: Array<string>,
  Address: string,
};

export type SharedVolume = {
  Name: string,
  ReasonToKeep: string | null,
  Applications: Array<string>,
};

export type SharingLogin = {
  User: string,
  Password: string,
};

export type SignIn = {
  Logins: Array<Login>,
  Passwords: { [key in string]: string },
};

export type SnapshotStatus = {
  Repository: string,
  ID: string,
  VerifiedAt: string | null,
  RepositoryVerifiedAt: string | null,
  IsDamaged: boolean,
};

export type Source = {
  Name: string,
  URL: string,
  Title: string,
  Maintainer: string,
  Website: string,
  License: string,
  UpdatedAt: string,
  Count: number,
  Unsupported: number,
  Broken: number,
  Unsearched: number,
  Error: string | null,
};

export type StackBackup = {
  Location: string,
  Node: string,
  Hostname: string,
  Holders: { [key in string]: string },
  Snapshots: { [key in string]: SnapshotStatus },
  Name: string,
  Stack: string,
  Sequence: number,
  CreatedAt: string,
  Revision: number | null,
  Services: { [key in string]: string },
  Volumes: Array<StackVolume>,
  Images: Array<StackImage>,
};

export type StackBackupList = {
  Backups: Array<StackBackup>,
  Warnings: Array<string>,
  Unreadable?: { [key in string]: string },
};

export type StackImage = {
  Digest: string,
  Names: Array<string>,
  File: string,
  Bytes: number,
};

export type StackPlan = {
  Name: string,
  Changes: Array<Change>,
  Data?: Array<DataVolume>,
  Warnings: Array<string>,
};

export type StackSources = {
  Compose: string,
  Environment: { [key in string]: string },
  Profiles: Array<string>,
  Files: { [key in string]: string },
  Attributes: { [key in string]: FileAttributes },
  ComposeFiles: Array<string>,
  EnvFiles: Array<string>,
  Omitted: Array<string>,
};

export type StackVolume = {
  ID: string,
  Name: string,
  Labels: { [key in string]: string },
  IsFile: boolean,
  Hostname: string,
  File: string,
  Bytes: number,
};

export type Storage = {
  Volumes: Array<VolumeReport>,
  Backups: Array<BackupFile>,
  Warnings: Array<string>,
};

export type StoragePlace = {
  Name: string,
  Kind: StoragePlaceKind,
  Free: number | null,
};

export type StoragePlaceKind = "node" | "disk" | "share";

export type Subject = {
  kind: SubjectKind,
  id: string,
  name: string,
  stack: string | null,
};

export type SubjectKind = "cluster" | "node" | "stack" | "service" | "volume" | "certificate";

export type SuppliedData = {
  Files: number,
  Bytes: number,
  Checksum: string,
  Warnings: Array<string>,
};

export type Survival = {
  service: string,
  verdict: SurvivalVerdict,
  reason: string,
};

export type SurvivalVerdict = "survives" | "unknown" | "needs_image" | "stops" | "loses_data";

export type SurvivingBackup = {
  Kind: SurvivingBackupKind,
  Name: string,
  Location: string,
  CreatedAt: string,
  Snapshot?: SnapshotStatus | null,
};

export type SurvivingBackupKind = "file" | "offsite";

export type Task = {
  id: string,
  service: string,
  name: string,
  slot: string,
  board: string | null,
  state: TaskState,
  desired: DesiredState,
  since: number,
  message: string,
  error: string,
  exit_code: number | null,
  created: number,
  created_at: number,
  cause: TaskCause,
  wait: TaskWait | null,
  is_plain_exit: boolean,
  is_failover: boolean,
};

export type TaskCause = "created" | "restarted" | "updated" | "moved" | "balanced";

export type TaskState = "new" | "pending" | "assigned" | "preparing" | "starting" | "running" | "complete" | "shutdown" | "failed" | "rejected" | "orphaned";

export type TaskWait = "starting" | "blocked" | "unplaceable";

export type Trace = {
  board: string,
  steps: Array<TraceStep>,
  is_working: boolean,
  verdict: string,
};

export type TraceStep = {
  part: PathPart,
  finding: Finding,
  text: string,
  microseconds?: number | null,
};

export type TrashCause = "restore" | "rollback" | "failed-update" | "undo" | "overwrite" | "deletion" | "container" | "resync" | "repair";

export type TrashEntry = {
  ID: string,
  Applications: Array<string>,
  Cause: TrashCause,
  CreatedAt: string,
  ExpiresAt: string,
  Bytes: number | null,
  Stack: string | null,
  Items: Array<TrashItem>,
  Missing: Array<string>,
};

export type TrashItem = {
  Name: string,
  Volume: string,
  Path: string | null,
  NodeID: string,
  Hostname: string,
  Bytes: number | null,
  KeptIn: string | null,
};

export type TrashListing = {
  Entries: Array<TrashEntry>,
  Warnings: Array<string>,
};

export type TrialPlan = {
  IsRolling: boolean,
  Volumes: Array<CheckpointVolume>,
  AsksBecause: string | null,
  MonitorSeconds: number,
  Obstacle: string | null,
  Warnings: Array<string>,
};

export type Update = {
  state: UpdateState,
  message: string,
  failed_task: string | null,
};

export type UpdateCheck = {
  Stack: string,
  State: ImageState,
  Versions: Array<string>,
  CheckedAt: string,
};

export type UpdatePlan = {
  Images: Array<ImageChange>,
  Changes: Array<Change>,
  Trial: TrialPlan | null,
  MountChanges: Array<string>,
  Warnings: Array<string>,
  Operation: string | null,
};

export type UpdateSource = "bramble.toml" | "settings" | "image";

export type UpdateState = "updating" | "paused" | "completed" | "rollback_started" | "rollback_paused" | "rollback_completed";

export type Version = {
  Index: number,
};

export type VolumeReport = {
  IsAvailable: boolean,
  NeedsRestore: boolean,
  Schedule: BackupSchedule | null,
  IsDumped: boolean,
  LatestBackup: BackupFile | null,
  RestoreRefusal: string | null,
  RestoreWarnings: Array<string>,
  BackupFiles: Array<string>,
  BackupWarning: string | null,
  Name: string,
  NodeID: string,
  Hostname: string,
  CreatedAt: string,
  Labels: { [key in string]: string },
  Options: { [key in string]: string },
  Mountpoint: string,
  Size: number | null,
  Users: Array<string>,
  Backup?: ListedBackup | null,
  IsUnusedCopy: boolean,
  ID: string,
  Status: VolumeStatus,
  Services: Array<string>,
  Replication?: Replication | null,
  HoldsBackups: boolean,
  SurvivingBackup?: SurvivingBackup | null,
  BackupRisk?: string | null,
};

export type VolumeStatus = "ready" | "creating" | "moving" | "superseded" | "unreachable" | "lost" | "missing" | "converting" | "mounting" | "unavailable";

export type VpnProfile = {
  Configuration: string,
  QRCode: Array<string>,
};

export type VpnStatus = {
  Endpoint: string,
  IsRunning: boolean,
  Port: number,
  ForwardTo: string,
  HasFloatingIp: boolean,
  Domain: string,
  Devices: Array<string>,
};

export type Why = {
  kind: WhyKind,
  id: string,
  name: string,
  answer: string,
  is_fine: boolean,
  facts: Array<Fact>,
  decisions: Array<Decision>,
  problems: Array<Condition>,
};

export type WhyKind = "cluster" | "stack" | "service" | "task" | "board" | "volume" | "route";
