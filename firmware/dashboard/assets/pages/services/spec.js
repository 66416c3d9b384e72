// Changes a part of a service's specification, and sends the rest back exactly as it was.

import { post, request, url } from '../../lib/api.js';
import { sentence } from '../../lib/format.js';
import { toast } from '../../ui.js';

/**
 * Keeps the digits of a 64-bit integer that a number would round, such as a ulimit of 2^63 - 1.
 * @param {string} key @param {unknown} value @param {{source: string}} [context] @returns {unknown}
 */
function keepDigits(key, value, context) {
  if (!Number.isInteger(value) || Number.isSafeInteger(value)) return value;
  if (!context) throw new Error(`this browser would round the service's ${key} value: use a newer one, or the CLI`);
  return Reflect.get(JSON, 'rawJSON')(context.source);
}

/** @param {string} id @returns {Promise<Record<string, any>>} Docker's service. */
export async function readService(id) {
  return JSON.parse(await (await request(url`/services/${id}`)).text(), keepDigits);
}

/**
 * The update is rejected if another client changes the service in between.
 * @param {string} id Or its name. @param {(spec: Record<string, any>) => void} edit @returns {Promise<void>}
 */
export async function updateService(id, edit) {
  const { ID, Spec, Version } = await readService(id);
  edit(Spec);
  const { Warnings } = await post(url`/services/${ID}/update?version=${Version.Index}`, Spec);
  for (const warning of Warnings ?? []) toast(sentence(warning), 'warning');
}

/** @param {Record<string, any>} spec @returns {void} */
export function forceUpdate({ TaskTemplate }) {
  // Other clients may have set the counter to a time in nanoseconds.
  const source = String(BigInt(JSON.stringify(TaskTemplate.ForceUpdate ?? 0)) + 1n);
  TaskTemplate.ForceUpdate = keepDigits('ForceUpdate', Number(source), { source });
}
