// The client of the node's HTTP API. Paths are those of docs/http-api.md.

import { startDownload } from './download.js';
import { session } from './session.js';

/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {Record<string, unknown>} [query] An array repeats its key; null, undefined and false are left out.
 * @property {unknown} [body] Sent as JSON.
 * @property {BodyInit} [file] Sent unchanged.
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 */

const NO_RESPONSE = 'the node did not respond';
const BLOB_LIFETIME = 60000;

export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status 0 if there was no response.
   * @param {any} [body] The response's JSON.
   */
  constructor(message, status, body) {
    super(message);
    this.status = status;
    this.body = body;
  }
}

/**
 * A template tag that percent-encodes its values.
 * @type {(parts: TemplateStringsArray, ...values: (string | number)[]) => string}
 */
export const url = (parts, ...values) => String.raw(parts, ...values.map(encodeURIComponent));

/** @type {(path: string, query?: Options['query']) => string} */
function address(path, query = {}) {
  const target = new URL(`/api${path}`, location.origin);
  for (const [key, values] of Object.entries(query)) {
    for (const value of [values].flat()) {
      if (value != null && value !== false) target.searchParams.append(key, value === true ? '1' : String(value));
    }
  }
  return target.href;
}

/** @type {(headers?: Record<string, string>) => Record<string, string>} */
const authorized = (headers) => ({ authorization: `Bearer ${session.token}`, ...headers });

/** @type {(response: Response) => Promise<Response>} */
async function requireSuccess(response) {
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  if (response.status === 401) session.end();
  throw new ApiError(body?.message ?? `the node returned status ${response.status}`, response.status, body);
}

/** Rejects with an ApiError on failure. @type {(path: string, options?: Options) => Promise<Response>} */
export async function request(path, { method, query, body, file, headers, signal } = {}) {
  const prepared = new Request(address(path, query), {
    method,
    signal,
    headers: authorized(body === undefined ? headers : { 'content-type': 'application/json', ...headers }),
    body: file ?? JSON.stringify(body),
  });
  const response = await fetch(prepared).catch((error) => {
    throw signal?.aborted ? error : new ApiError(NO_RESPONSE, 0);
  });
  return requireSuccess(response);
}

/** @type {(path: string, options?: Options) => Promise<any>} */
async function requestJson(path, options) {
  const text = await (await request(path, options)).text();
  return text.trim() ? JSON.parse(text) : null;
}

export const get = requestJson;

/** @type {(path: string, body?: unknown, options?: Options) => Promise<any>} */
export const post = (path, body, options) => requestJson(path, { ...options, method: 'POST', body: body ?? undefined });

/** @type {typeof post} */
export const put = (path, body, options) => requestJson(path, { ...options, method: 'PUT', body: body ?? undefined });

/** @type {typeof get} */
export const del = (path, options) => requestJson(path, { ...options, method: 'DELETE' });

/** The non-empty lines of a response, as they arrive. @type {(response: Response) => AsyncGenerator<string>} */
export async function* lines(response) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const parts = (rest + chunk.value).split('\n');
      rest = parts.pop() ?? '';
      yield* parts.filter((line) => line.trim());
    }
    if (rest.trim()) yield rest;
  } finally {
    // Frees the connection if the caller stops early. A failed stream has already thrown.
    reader.cancel().catch(() => {});
  }
}

/** @type {(response: Response) => AsyncGenerator<any>} */
export async function* jsonLines(response) {
  for await (const line of lines(response)) yield JSON.parse(line);
}

/**
 * Sends a file and reports the progress, which `fetch` cannot do.
 * @type {(path: string, file: Blob, options?: Options & {onProgress?: (share: number) => void}) => Promise<Response>}
 */
export async function upload(path, file, { method = 'POST', query, headers, signal, onProgress } = {}) {
  signal?.throwIfAborted();
  const transfer = new XMLHttpRequest();
  transfer.open(method, address(path, query));
  for (const [name, value] of Object.entries(authorized(headers))) transfer.setRequestHeader(name, value);
  transfer.upload.onprogress = ({ loaded, total }) => onProgress?.(total ? loaded / total : 0);
  signal?.addEventListener('abort', () => transfer.abort());
  await new Promise((resolve) => {
    transfer.onloadend = resolve;
    transfer.send(file);
  });
  signal?.throwIfAborted();
  if (transfer.status === 0) throw new ApiError('the upload was interrupted', 0);
  const response = new Response(transfer.response || null, { status: transfer.status });
  for (const [, name, value] of transfer.getAllResponseHeaders().matchAll(/^(.+?): (.*)$/gm)) {
    response.headers.set(name, value);
  }
  return requireSuccess(response);
}

/**
 * Resolves once the browser streams the response to disk.
 * @type {(path: string, filename: string, options?: Options) => Promise<void>}
 */
export async function download(path, filename, options = {}) {
  const headers = { ...options.headers, 'bramble-download': encodeURIComponent(filename) };
  startDownload((await requestJson(path, { ...options, headers })).url);
}

/** @type {(content: BlobPart, filename: string) => void} */
export function saveFile(content, filename) {
  const href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: filename }).click();
  setTimeout(() => URL.revokeObjectURL(href), BLOB_LIFETIME);
}
