// Shows how a backup is stored, and whether it is known to work.

import { Ago, Badge, html } from '../../ui.js';

/** @type {(snapshots: import('./model.js').Snapshot[]) => import('../../lib/types.js').View} */
export function backupState(snapshots) {
  if (snapshots.length === 0) return 'Archive';
  if (snapshots.some((snapshot) => snapshot.IsDamaged)) return html`<${Badge} tone="bad" label="Damaged" />`;
  const [oldest] = snapshots.map((snapshot) => snapshot.VerifiedAt ?? '').sort();
  return oldest ? html`<span>Repository, verified <${Ago} time=${oldest} /></span>` : 'Repository, not verified yet';
}
