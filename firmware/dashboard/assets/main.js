// The entry point: signs in, then starts the dashboard.

import { start } from './app/shell.js';
import { session } from './lib/session.js';

if (session.token) start();
else (await import('./pages/sign-in.js')).default(start);
