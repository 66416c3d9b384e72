// The cluster's MQTT broker. The node never returns its password.

import { get, post } from '../../lib/api.js';
import {
  Card, Checkbox, Facts, FormDialog, html, Notice, Resource, SelectField, TextField, toast, useResource, useState,
} from '../../ui.js';
import { DialogButton, useFields } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */
/** @typedef {import('../../lib/api-types.js').ListedSettings} Settings */

const POLLING = { interval: 10_000 };
const MODES = [
  { value: 'external', label: 'An existing broker' },
  { value: 'builtin', label: 'The built-in broker' },
  { value: 'off', label: 'None' },
];

/** @type {() => View} */
export function Mqtt() {
  const resource = useResource((signal) => get('/bramble/settings', { signal }), [], POLLING);
  return html`<${Resource} of=${resource}>${(it) => html`<${Broker} settings=${it} onSaved=${resource.reload} />`}<//>`;
}

/** @type {(props: {settings: Settings, onSaved: () => unknown}) => View} */
function Broker({ settings, onSaved }) {
  const { Values, HasMqttPassword, MqttOverrides } = settings;
  const broker = Values['mqtt.broker'] ? 'Built in, on port 1883 of every node' : Values['mqtt.url'];
  return html`<${Card} title="MQTT broker"
    description="Home Assistant discovers the cluster through it. Connection failures appear on the overview."
    actions=${html`<${DialogButton} dialog=${BrokerDialog} settings=${settings} onSaved=${onSaved}>Change<//>`}>
    ${MqttOverrides.length > 0 && html`<${Notice} title="bramble.toml takes precedence on ${MqttOverrides.join(', ')}">
      To use these settings there, remove the [mqtt] section from the file and restart the node.
    <//>`}
    <${Facts} items=${[
      ['Broker', broker ?? 'None'],
      broker && ['Username', Values['mqtt.username'] ?? 'None'],
      broker && ['Password', HasMqttPassword ? 'Stored' : 'None'],
      broker && ['Commands', Values['mqtt.commands'] === 'true' ? 'Accepted' : 'Ignored'],
    ]} />
  <//>`;
}

/** @type {(props: EditorProps & {settings: Settings}) => View} */
function BrokerDialog({ settings: { Values, HasMqttPassword }, onSaved, onClose }) {
  const [mode, setMode] = useState(Values['mqtt.broker'] ?? 'external');
  const [commands, setCommands] = useState(Values['mqtt.commands'] === 'true');
  const [form, bind] = useFields({ url: Values['mqtt.url'] ?? '', user: Values['mqtt.username'] ?? '', password: '' });
  const [isOn, isBuiltin] = [mode !== 'off', mode === 'builtin'];
  /** @type {() => Promise<void>} */
  const save = async () => {
    const [user, password] = isOn ? [form.user.trim(), form.password] : ['', ''];
    await post('/bramble/settings', {
      'mqtt.url': mode === 'external' ? form.url.trim() : '',
      'mqtt.broker': isBuiltin ? mode : '',
      'mqtt.username': user,
      'mqtt.password': user && !password ? undefined : password,
      'mqtt.commands': isOn && commands ? 'true' : '',
    });
    toast('The MQTT settings were saved.');
    onSaved();
  };
  return html`<${FormDialog} title="MQTT" submit="Save" onSubmit=${save} onClose=${onClose}>
    <${SelectField} label="Broker" value=${mode} onChange=${setMode} options=${MODES} />
    ${mode === 'external' && html`<${TextField} label="URL" required placeholder="mqtt://192.168.1.5:1883"
      hint="Use mqtts:// for TLS." ...${bind('url')} />`}
    ${isOn && html`
      <${TextField} label="Username" required=${isBuiltin} ...${bind('user')} />
      <${TextField} label="Password" type="password" autocomplete="new-password" ...${bind('password')}
        required=${isBuiltin && !HasMqttPassword} hint=${HasMqttPassword && 'Leave empty to keep the stored one.'} />
      <${Checkbox} label="Accept commands" checked=${commands} onChange=${setCommands}
        hint="Any client that can publish to the broker can then restart, scale, drain and update." />`}
    ${Values['mqtt.broker'] && !isBuiltin && html`<${Notice}>
      The built-in broker keeps running until you remove the stack mqtt.
    <//>`}
  <//>`;
}
