// Operations that stream their progress.

import { jsonLines, request } from '../../lib/api.js';
import { sentence } from '../../lib/format.js';
import { toast } from '../../ui.js';

const WARNING = 'warning: ';

/**
 * Sends a request whose response reports progress until it is done. Resolves to the warnings among that progress.
 * @type {(path: string, options: import('../../lib/api.js').Options, report: (text: string) => void) => Promise<string[]>}
 */
export async function runStreamed(path, options, report) {
  const warnings = [];
  try {
    for await (const event of jsonLines(await request(path, { ...options, method: 'POST' }))) {
      if (event.Error) throw new Error(event.Error);
      if (event.Postponed) throw new Error('the stack is busy: try again later');
      if (event.Done) return warnings;
      if (event.Progress?.startsWith(WARNING)) warnings.push(event.Progress.slice(WARNING.length));
      report(sentence(event.Progress ?? ''));
    }
    throw new Error('the connection was lost: reload this page to see the result');
  } finally {
    report('');
  }
}

/** Shows the result of `runStreamed`. @type {(warnings: string[]) => void} */
export function showWarnings(warnings) {
  if (warnings.length > 0) toast(warnings.map(sentence).join(' '), 'warning');
}
