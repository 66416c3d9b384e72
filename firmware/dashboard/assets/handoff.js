// Runs on port 443, which a workload can take over: ends a session that an earlier release left here, and redirects.

import { DASHBOARD_PORT, revoke, session } from './lib/session.js';

const revocation = session.token ? revoke() : null;
session.clear();
await revocation;
location.replace(`https://${location.hostname}:${DASHBOARD_PORT}/${location.hash}`);
