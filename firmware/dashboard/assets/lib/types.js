// Shared types. Those of the API are generated into api-types.d.ts; an older leader omits the newer fields.

/** @typedef {object | string | number | boolean | null | undefined} View Anything that Preact renders. */
/** @typedef {'good' | 'warning' | 'bad' | 'busy' | 'neutral'} Tone */
/** @typedef {{tone: Tone, label: string}} Status */
/** @typedef {{name: string, revision: number | null, is_stopped: boolean, shared_folder?: ?string}} Stack */

/**
 * @typedef {import('./api-types.js').Cluster} Cluster
 * @typedef {import('./api-types.js').Condition} Condition
 * @typedef {import('./api-types.js').Node} Node
 * @typedef {import('./api-types.js').PendingNode} PendingNode
 * @typedef {import('./api-types.js').Port} Port
 * @typedef {import('./api-types.js').Problem} Problem
 * @typedef {import('./api-types.js').Readings} Readings
 * @typedef {import('./api-types.js').Remedy} Remedy
 * @typedef {import('./api-types.js').Service} Service
 * @typedef {import('./api-types.js').Subject} Subject
 * @typedef {import('./api-types.js').Task} Task
 */

export {};
