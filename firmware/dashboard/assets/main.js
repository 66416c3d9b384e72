// The entry point: signs in, then starts the dashboard.

import { reloadWhenReachable } from './lib/recover.js';
import { session } from './lib/session.js';

const modules = await Promise.all([import('./app/shell.js'), import('./pages/sign-in.js')]).catch((error) => {
  // Browsers report a failed download as a TypeError.
  if (!(error instanceof TypeError)) throw error;
  return null;
});
if (modules) {
  const [{ start }, { default: signIn }] = modules;
  if (session.token) start();
  else signIn(start);
} else {
  await reloadWhenReachable();
}
