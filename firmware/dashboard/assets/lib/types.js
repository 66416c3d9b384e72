// Shared types. The live objects mirror firmware/api-types/src/live.rs; an older leader omits the optional fields.

/** @typedef {object | string | number | boolean | null | undefined} View Anything that Preact renders. */
/** @typedef {'good' | 'warning' | 'bad' | 'busy' | 'neutral'} Tone */
/** @typedef {{tone: Tone, label: string}} Status */

/** @typedef {{has_quorum: boolean, problems?: ?Problem[], conditions?: ?Condition[], time_zone?: string}} Cluster */
/**
 * A problem with one object.
 * @typedef {{
 *   kind: string, label: string, object: string, id: string, name: string, text: string, is_starting?: boolean,
 * }} Problem
 */
/** @typedef {{kind: string, id: string, name: string, stack: string | null}} Subject */
/** @typedef {{action: string, target: string, label: string, command?: string}} Remedy */
/**
 * One cause with its consequences.
 * @typedef {{
 *   key: string, kind: string, severity: string, since?: number, title: string, cause: string, link: string,
 *   detail?: string, task?: string | null, subject: Subject, remedies: Remedy[],
 *   consequences: {key: string, subject: Subject, text: string}[],
 * }} Condition
 */
/**
 * @typedef {{
 *   id: string, name: string, address: string, is_admitted: boolean, is_rejected?: boolean, model?: string,
 *   serial?: string, mac?: string,
 * }} PendingNode
 */
/** @typedef {{name: string, revision: number | null, is_stopped: boolean}} Stack */
/** @typedef {{published: number, target: number, protocol: string}} Port */

/**
 * @typedef {{
 *   id: string, name: string, role: string, availability: string, state: string, since: number, message: string,
 *   has_left: boolean, addresses: string[], architecture: string, version: string, problems: string | null,
 * }} Node
 */

/**
 * @typedef {{
 *   cpu_percent: number, memory_used_bytes: number, memory_total_bytes: number, temperature_celsius: number | null,
 *   disk_used_bytes: number, disk_total_bytes: number, uptime_seconds: number,
 * }} Readings
 */

/**
 * @typedef {{
 *   id: string, name: string, stack: string | null, image: string, mode: string, running: number, desired: number,
 *   completed: number, ports: Port[], can_roll_back: boolean,
 *   update: {state: string, message: string, failed_task?: string | null} | null,
 *   version?: number, stack_revision?: number | null, is_stopped?: boolean, schedule?: string | null,
 *   host_ports?: number[], urls?: string[], is_proxy?: boolean,
 * }} Service
 */

/**
 * @typedef {{
 *   id: string, service: string, name: string, slot: string, board: string | null, state: string, desired: string,
 *   since: number, message: string, error: string, exit_code: number | null, created: number, created_at: number,
 *   cause: string, wait?: 'starting' | 'blocked' | 'unplaceable' | null, is_plain_exit?: boolean,
 *   is_failover?: boolean,
 * }} Task
 */

export {};
