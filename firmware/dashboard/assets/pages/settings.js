// Settings: the cluster, notifications, ingress, registries, MQTT, OS updates, and who has access.

import { href } from '../lib/router.js';
import { html, PageHeader, Tabs } from '../ui.js';
import { Access } from './settings/access.js';
import { Away } from './settings/away.js';
import { General } from './settings/general.js';
import { Ingress } from './settings/ingress.js';
import { LocalHttps } from './settings/local-https.js';
import { Mqtt } from './settings/mqtt.js';
import { Notifications } from './settings/notifications.js';
import { Registries } from './settings/registries.js';
import { Updates } from './settings/updates.js';

const SECTIONS = [
  { id: 'general', label: 'General', Content: General },
  { id: 'notifications', label: 'Notifications', Content: Notifications },
  { id: 'away', label: 'Away from home', Content: Away },
  { id: 'ingress', label: 'Ingress', Content: Ingress },
  { id: 'local-https', label: 'Local HTTPS', Content: LocalHttps },
  { id: 'registries', label: 'Registries', Content: Registries },
  { id: 'mqtt', label: 'MQTT', Content: Mqtt },
  { id: 'updates', label: 'Updates', Content: Updates },
  { id: 'access', label: 'Password and access', Content: Access },
];

/** @type {(props: import('../lib/router.js').PageProps) => import('../lib/types.js').View} */
export default function Settings({ path }) {
  const current = SECTIONS.find(({ id }) => id === path[0]) ?? SECTIONS[0];
  const tabs = SECTIONS.map(({ id, label }) => ({ id, label, href: href('settings', id) }));
  return html`
    <${PageHeader} title="Settings" subtitle="These apply to the whole cluster." />
    <${Tabs} label="Settings sections" current=${current.id} tabs=${tabs} />
    <${current.Content} />`;
}
