// The choice of which shared volumes a stack's restore replaces.

import { Checkbox, html, Notice } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').SharedVolume} SharedVolume */

/**
 * Choosing a directory also replaces the directories inside it.
 * @type {(volume: SharedVolume, chosen: string[]) => boolean}
 */
export const isReplaced = ({ Name, ReasonToKeep }, chosen) =>
  !ReasonToKeep || chosen.some((root) => `${Name}/`.startsWith(`${root}/`));

/** @type {(props: {volumes: SharedVolume[], chosen: string[], onChange: (chosen: string[]) => void}) => View} */
export function SharedData({ volumes, chosen, onChange }) {
  /** @type {(volume: SharedVolume) => View} */
  const choice = (volume) => {
    const others = chosen.filter((name) => name !== volume.Name);
    return html`<${Checkbox} key=${volume.Name} label="Also replace ${volume.Name}"
      checked=${isReplaced(volume, chosen)} disabled=${isReplaced(volume, others)}
      hint="Otherwise it keeps its data, because ${volume.ReasonToKeep}."
      onChange=${(isChecked) => onChange(isChecked ? [...others, volume.Name] : others)} />`;
  };
  const affected = volumes.filter((volume) => volume.Applications.length > 0 && isReplaced(volume, chosen));
  return html`
    ${volumes.filter((volume) => volume.ReasonToKeep).map(choice)}
    ${affected.length > 0 && html`<${Notice} tone="warning" title="Other applications get the restored data too">
      <ul>${affected.map(({ Name, Applications }) =>
        html`<li>${Name} is used by ${Applications.join(', ')}.</li>`)}</ul>
    <//>`}`;
}
