// The form fields for an entry's user-supplied values, in an installation or update.

import { sentence } from '../../lib/format.js';
import { Checkbox, html, TextField, useId, useResource } from '../../ui.js';
import { loadDisks } from '../storage/disks/model.js';

/** @import {View} from '../../lib/types.js' */
/**
 * @typedef {import('../../lib/api-types.js').Password} Password
 * @typedef {import('../../lib/api-types.js').Setting} Setting
 * @typedef {import('../../lib/api-types.js').Location} Location
 * @typedef {import('../../lib/api-types.js').Consent} Consent
 * @typedef {import('../../lib/api-types.js').Questions} Questions
 * @typedef {{values: Map<string, string>, locations: Map<string, string>, consents: string[]}} Answers
 * @typedef {{questions: Questions, answers: Answers, onChange: (answers: Answers) => void}} Props
 */

/** @type {Answers} */
export const NO_ANSWERS = { values: new Map(), locations: new Map(), consents: [] };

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
 * @type {(props: Props & {options?: View, children?: View}) => View}
 */
export function QuestionFields({ options, children, ...props }) {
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
  return html`
    ${Passwords.filter((it) => !it.IsInternal).map(password)}
    ${Settings.filter((it) => it.IsRequired).map(setting)}
    ${Locations.length > 0 && html`<${LocationFields} ...${props} />`}
    ${Consents.length > 0 && html`<${ConsentFields} ...${props} />`}
    ${children}
    ${(options || folded.length > 0) && html`<details>
      <summary>More options</summary>
      <div class="column">${options}${folded}</div>
    </details>`}`;
}

/** @type {(props: Props) => View} */
function LocationFields({ questions, answers, onChange }) {
  const list = useId();
  const paths = new Set(useResource(loadDisks).data?.Disks.map((it) => it.Path));
  return html`
    ${questions.Locations.map(({ ID, Uses }) => html`<${TextField} key=${ID} list=${list}
      label="Location of ${ID.replace(/^\/DATA\//, '')}" value=${answers.locations.get(ID) ?? ''}
      placeholder="A new managed directory"
      hint="Or enter a path on a disk or share. Mounted at ${Uses.join(', ')}."
      onInput=${(path) => onChange({ ...answers, locations: new Map(answers.locations).set(ID, path) })} />`)}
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
