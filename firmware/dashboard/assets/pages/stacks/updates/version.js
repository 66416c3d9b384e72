// Offers the new version of a stack's store entry.

import { get, url } from '../../../lib/api.js';
import { Button, Facts, html, Notice, useState } from '../../../ui.js';
import { answersFor, isComplete, NO_ANSWERS, QuestionFields } from '../../apps/questions.js';
import { StoreText } from '../../apps/text.js';
import { UpdateDialog } from './dialog.js';

/** @import {View} from '../../../lib/types.js' */
/** @import {Questions} from '../../apps/questions.js' */
/** @typedef {import('../../../lib/api-types.js').AppUpdate & {name: string, installed: string}} Update */

/** @type {(props: {name: string, version: string, onReview: (update: Update) => void}) => View} */
export function VersionNotice({ name, version, onReview }) {
  /** @type {() => Promise<void>} */
  const review = async () => {
    const app = await get(url`/bramble/stacks/${name}/app`);
    if (!app?.Update) throw new Error(app?.Error ?? 'the store no longer has a new version');
    onReview({ name, installed: app.Version, ...app.Update });
  };
  return html`<${Notice} tone="busy" title="The store has a new version of ${name}${version && `: ${version}`}"
    actions=${html`<${Button} changes small kind="primary" onClick=${review}>Review new version<//>`}>
    It can change images and configuration. Your own changes and passwords are kept.
  <//>`;
}

/** @type {(props: {update: Update, onClose: () => void}) => View} */
export function VersionDialog({ update, onClose }) {
  const { name, installed, Version, ReleaseNotes, Questions: questions } = update;
  const [answers, setAnswers] = useState(NO_ANSWERS);
  const target = isComplete(questions, answers) ? { App: answersFor(update, answers) } : null;
  return html`<${UpdateDialog} ...${{ name, target, onClose }}>
    <${Facts} items=${[['Version', installed === Version ? `${Version} (revised)` : `${installed} → ${Version}`]]} />
    ${ReleaseNotes && html`<details><summary>Release notes</summary><${StoreText} text=${ReleaseNotes} /></details>`}
    <${QuestionFields} questions=${questions} answers=${answers} onChange=${setAnswers} />
  <//>`;
}
