// The form fields for an entry's user-supplied values, in an installation or update.

import { sentence } from '../../lib/format.js';
import { listOf, placeHint, placeOption } from '../../lib/shared-folders.js';
import { Checkbox, html, SelectField, TextField, useId, useResource } from '../../ui.js';
import { loadDisks } from '../storage/disks/model.js';

/** @import {SharedFolderList} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */
/**
 * @typedef {import('../../lib/api-types.js').Password} Password
 * @typedef {import('../../lib/api-types.js').Setting} Setting
 * @typedef {import('../../lib/api-types.js').Location} Location
 * @typedef {import('../../lib/api-types.js').Consent} Consent
 * @typedef {import('../../lib/api-types.js').Questions} Questions
 * @typedef {{values: Map<string, string>, locations: Map<string, string>, consents: string[], place: string}} Answers
 * @typedef {{questions: Questions, answers: Answers, onChange: (answers: Answers) => void}} Props
 */

/** @type {Answers} */
export const NO_ANSWERS = { values: new Map(), locations: new Map(), consents: [], place: '' };

/** @type {(questions: Questions, answers: Answers) => boolean} */
export const hasConsent = ({ Consents }, { consents }) =>
  Consents.every(({ ID, IsOptional }) => IsOptional || consents.includes(ID));

/** @type {(questions: Questions, answers: Answers) => boolean} */
export const isComplete = (questions, answers) => hasConsent(questions, answers)
  && questions.Settings.every(({ ID, IsRequired }) => !IsRequired || answers.values.get(ID));

/**
 * The API's form of the answers. An empty field is left out, so that it gets its default.
 * @type {(entry: {Digest: string, Questions: Questions}, answers: Answers) => object}
 */
export function answersFor({ Digest, Questions: { Passwords, Settings, Locations, Consents } }, answers) {
  /** @type {(asked: {ID: string}[], read: (id: string) => string | undefined) => object} */
  const given = (asked, read) => Object.fromEntries(asked.map(({ ID }) => [ID, read(ID)]).filter(([, text]) => text));
  return {
    Digest,
    Values: given([...Passwords, ...Settings], (id) => answers.values.get(id)),
    Locations: given(Locations, (id) => answers.locations.get(id)?.trim()),
    Consents: Consents.map(({ ID }) => ID).filter((id) => answers.consents.includes(id)),
  };
}

/**
 * Fields that few people change are folded away, with `options`. The children precede them.
 * With `list`, it asks where the shared folders are stored that have no location yet.
 * @type {(props: Props & {list?: SharedFolderList, options?: View, children?: View}) => View}
 */
export function QuestionFields({ list, options, children, ...props }) {
  const { questions: { Passwords, Settings, Locations, Consents }, answers, onChange } = props;
  /** @type {(id: string, isSecret: boolean, attributes: object) => View} */
  const field = (id, isSecret, attributes) => html`<${TextField} key=${id} label=${id} ...${attributes}
    ...${isSecret && { type: 'password', autocomplete: 'new-password' }} value=${answers.values.get(id) ?? ''}
    onInput=${(text) => onChange({ ...answers, values: new Map(answers.values).set(id, text) })} />`;
  /** @type {(password: Password) => View} */
  const password = ({ ID, IsGenerated }) =>
    field(ID, true, { placeholder: IsGenerated ? 'Generated for you' : 'The store’s public default' });
  /** @type {(setting: Setting) => View} */
  const setting = ({ ID, IsSecret, IsRequired }) =>
    field(ID, IsSecret, { required: IsRequired, placeholder: IsRequired ? 'Required' : 'Optional' });
  const folded = [
    ...Passwords.filter((it) => it.IsInternal).map(password),
    ...Settings.filter((it) => !it.IsRequired).map(setting),
  ];
  /** @type {(location: Location) => boolean} */
  const isShared = ({ SharedFolders, Default, Private }) =>
    SharedFolders.length > 0 && (Boolean(list) || Default !== Private);
  const own = Locations.filter((location) => !isShared(location));
  const shared = Locations.filter(isShared);
  if (shared.length > 0) folded.push(html`<${LocationFields} ...${props} locations=${shared} />`);
  return html`
    ${Passwords.filter((it) => !it.IsInternal).map(password)}
    ${Settings.filter((it) => it.IsRequired).map(setting)}
    ${shared.length > 0 && html`<${SharedFields} ...${props} locations=${shared} list=${list} />`}
    ${own.length > 0 && html`<${LocationFields} ...${props} locations=${own} />`}
    ${Consents.length > 0 && html`<${ConsentFields} ...${props} />`}
    ${children}
    ${(options || folded.length > 0) && html`<details>
      <summary>More options</summary>
      <div class="column">${options}${folded}</div>
    </details>`}`;
}

/** The names of the shared folders that the locations get. @type {(locations: Location[], answers: Answers) => string[]} */
const sharedFoldersOf = (locations, answers) =>
  [...new Set(locations.filter(({ ID }) => !answers.locations.get(ID)?.trim()).flatMap((open) => open.SharedFolders))];

/** The place for the shared folders that have none yet. @type {(answers: Answers, list?: SharedFolderList) => string | undefined} */
export const sharedPlaceOf = (answers, list) => answers.place || list?.Places[0]?.Name;

/** @type {(props: Props & {locations: Location[], list?: SharedFolderList}) => View} */
function SharedFields({ locations, list, answers, onChange }) {
  const names = sharedFoldersOf(locations, answers);
  const missing = names.filter((name) => list?.SharedFolders.some(({ Name, Path }) => Name === name && !Path));
  const place = sharedPlaceOf(answers, list);
  const seesAll = locations.some(({ ID }) => ID === '/DATA' && !answers.locations.get(ID)?.trim());
  return names.length > 0 && html`
    <p>It can read and change the shared ${names.length > 1 ? 'folders' : 'folder'} <strong>${listOf(names)}</strong>${
      seesAll ? ', and all others on that node' : ''}, which other applications use too.</p>
    ${list && missing.length > 0 && html`<${SelectField} label="Where should ${listOf(missing)} be stored?"
      value=${place} options=${list.Places.map(placeOption)} onChange=${(chosen) => onChange({ ...answers, place: chosen })}
      hint=${placeHint(list.Places.find(({ Name }) => Name === place))} />`}`;
}

/** @type {(props: Props & {locations: Location[]}) => View} */
function LocationFields({ locations, answers, onChange }) {
  const list = useId();
  const paths = new Set(useResource(loadDisks).data?.Disks.map((it) => it.Path));
  /** @type {(location: Location) => string} */
  const hint = ({ SharedFolders, Private, Uses }) => `${SharedFolders.length > 0
    ? `To keep these files apart, enter ${Private}, or a path on a disk or share.`
    : 'Or enter a path on a disk or share.'} Mounted at ${Uses.join(', ')}.`;
  return html`
    ${locations.map((location) => html`<${TextField} key=${location.ID} list=${list} hint=${hint(location)}
      label="Location of ${location.ID.replace(/^\/DATA\//, '')}" value=${answers.locations.get(location.ID) ?? ''}
      placeholder=${location.SharedFolders.length > 0 ? listOf(location.SharedFolders) : 'A new managed directory'}
      onInput=${(path) => onChange({ ...answers, locations: new Map(answers.locations).set(location.ID, path) })} />`)}
    <datalist id=${list}>${[...paths].map((path) => html`<option value=${path} />`)}</datalist>`;
}

/** @type {(props: Props) => View} */
function ConsentFields({ questions, answers, onChange }) {
  /** @type {(id: string, isGiven: boolean) => void} */
  const choose = (id, isGiven) =>
    onChange({ ...answers, consents: answers.consents.filter((it) => it !== id).concat(isGiven ? id : []) });
  return html`<div class="notice warning column" role="group" aria-label="Permissions">
    <p class="strong">It asks for access beyond its containers</p>
    ${questions.Consents.map(({ ID, Services, Description, IsOptional }) => html`<${Checkbox} key=${ID}
      label="Allow ${ID}" checked=${answers.consents.includes(ID)} onChange=${(isGiven) => choose(ID, isGiven)}
      hint="${sentence(Description)} ${IsOptional ? 'Optional for' : 'Required by'} ${Services.join(', ')}." />`)}
  </div>`;
}
