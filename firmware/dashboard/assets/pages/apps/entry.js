// The page of one store entry, with the form that installs it.

import { mayChange } from '../../lib/access.js';
import { get, post } from '../../lib/api.js';
import { entryPath } from '../../lib/apps.js';
import { errorText, imageName } from '../../lib/format.js';
import { afterTyping } from '../../lib/hooks.js';
import { href } from '../../lib/router.js';
import { loadSharedFolders } from '../../lib/shared-folders.js';
import { AppIcon } from '../../ui/app-icon.js';
import { Button, Card, Checkbox, ErrorState, Facts, Form, html, Notice, PageHeader, Resource } from '../../ui.js';
import { TextField, useRef, useResource, useState } from '../../ui.js';
import { PlanDialog } from '../stacks/plan.js';
import { track } from '../stacks/progress.js';
import { installation } from './installed.js';
import { answersFor, hasConsent, NO_ANSWERS, QuestionFields, sharedPlaceOf } from './questions.js';
import { Screenshots } from './screenshots.js';
import { FirstSteps } from './sign-in.js';
import { SourceCredit } from './sources.js';
import { StoreLink, StoreText, storeDate } from './text.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').AppDetails} Details */

/** @type {(entry: {Source: string, ID: string}) => View} */
export function EntryPage(entry) {
  const details = useResource((signal) => get(entryPath(entry), { signal }));
  const { Title = entry.ID, Tagline } = details.data ?? {};
  return html`
    <${PageHeader} title=${Title} subtitle=${Tagline !== Title && Tagline}
      parents=${[{ label: 'Apps', href: href('apps') }]}
      icon=${html`<${AppIcon} name=${Title} entry=${details.data} />`} />
    <${Resource} of=${details}>${(app) => html`<div class="app-entry">
      <${Card} title="Installation"><${InstallForm} app=${app} reload=${details.reload} /><//>
      <${About} ...${app} />
    </div>`}<//>`;
}

/** @type {(app: Details) => View} */
function About({ Description, Tips, ReleaseNotes, Website, Documentation, Repository, ...app }) {
  const links = Object.entries({ Website, Documentation, Repository }).filter(([, address]) => address);
  return html`<div class="column">
    <${Screenshots} app=${app} />
    ${(Description || app.Recommendation) && html`<${Card} title="About">
      <${StoreText} text=${Description} /><${FirstSteps} steps=${app.Recommendation?.FirstSteps} />
    <//>`}
    ${Tips && html`<${Card} title="Notes from the store" description="Passwords, ports and paths may differ here.">
      <${StoreText} text=${Tips} />
    <//>`}
    <${Card} title="Details">
      <${Facts} items=${[
        app.Version && ['Version', app.Version],
        ['Last updated', storeDate(app.UpdatedAt) || 'The store gives no date'],
        app.Developer && ['Developer', app.Developer],
        app.Category && ['Category', app.Category],
        ['Images', app.Images.map((image) => html`<p class="mono">${imageName(image)}</p>`)],
        links.length > 0 && ['Links', html`<div class="row">
          ${links.map(([label, address]) => html`<${StoreLink} address=${address}>${label}<//>`)}
        </div>`],
        ['Source', html`<${SourceCredit} ...${app.Credit} />`],
      ]} />
      ${ReleaseNotes && html`<details><summary>Release notes</summary><${StoreText} text=${ReleaseNotes} /></details>`}
    <//>
  </div>`;
}

/**
 * The questions depend on the stack's name, because a removed stack's data returns with it.
 * @type {(app: Details, stack: string) => {asked: Details, isOutdated: boolean, error?: Error}}
 */
function useQuestions(app, stack) {
  const { data, error } = useResource(async (signal) =>
    stack !== app.Stack && afterTyping().then(() => get(entryPath(app), { signal, query: { stack } })), [app, stack]);
  const current = stack === app.Stack ? app : data;
  const asked = useRef(app);
  asked.current = current || asked.current;
  return { asked: asked.current, isOutdated: !current, error };
}

/** @type {(props: {app: Details, reload: () => Promise<void>}) => View} */
function InstallForm({ app, reload }) {
  const [answers, setAnswers] = useState(NO_ANSWERS);
  const [isProtected, setProtected] = useState(true);
  const [name, setName] = useState('');
  const [host, setHost] = useState('');
  const [planned, setPlanned] = useState(/** @type {import('../stacks/plan.js').Planned | null} */ (null));
  const stack = name.trim() || app.Stack;
  const { asked, isOutdated, error } = useQuestions(app, stack);
  const shares = asked.Questions.Locations.some(({ SharedFolders }) => SharedFolders.length > 0);
  const shared = useResource(async (signal) => (shares ? loadSharedFolders(signal) : undefined), [shares]);
  /** @type {(isDryRun: boolean) => Promise<any>} */
  const send = (isDryRun) => {
    const Answers = { ...answersFor(asked, answers), Host: host.trim() || undefined };
    const body = { Stack: stack, Protect: isProtected, SharedPlace: sharedPlaceOf(answers, shared.data), Answers };
    return post(`${entryPath(app)}/install`, body, { query: { 'dry-run': isDryRun } }).catch(async (error) => {
      // The entry has changed, and may ask for more.
      if (error.status === 412) await reload();
      throw error;
    });
  };
  /** @type {() => Promise<void>} */
  const install = () => track(stack, 'Installation', async () => {
    installation.value = await send(false);
  });
  /** @type {() => Promise<void>} */
  const review = async () => {
    const { Plan, Notes } = await send(true);
    // Generated passwords would not open supplied data.
    setPlanned({ plan: { ...Plan, Data: undefined, Warnings: [...Notes, ...Plan.Warnings] }, apply: install });
  };
  const disabled = !mayChange() || !hasConsent(asked.Questions, answers) || isOutdated || (shares && !shared.data);
  const options = html`
    <${TextField} label="Stack name" placeholder=${app.Stack} value=${name} onInput=${setName}
      error=${error && errorText(error)} />
    <${TextField} label="Host name" placeholder="${stack}.local" value=${host} onInput=${setHost} />`;
  return html`
    ${app.Stacks.length > 0 && html`<${Notice} tone="good" title="Already installed">
      <div class="row">${app.Stacks.map((it) => html`<a href=${href('stacks', it)}>${it}</a>`)}</div>
    <//>`}
    <${Form} submit=${app.Stacks.length > 0 ? 'Install another' : 'Install'} disabled=${disabled} onSubmit=${install}
      cancel=${html`<${Button} disabled=${disabled} onClick=${review}>Review plan<//>`}>
      <p class="muted">It becomes the stack <strong>${stack}</strong>, which you can edit like any other.</p>
      ${asked.ReusesData && html`<${Notice} title="It continues with existing data">
        A stack of this name left data behind, and its passwords still apply. To start empty, choose another name
        ${' '}under More options.
      <//>`}
      <${QuestionFields} questions=${asked.Questions} onChange=${setAnswers} list=${shared.data} ...${{ answers, options }}>
        ${shared.error && html`<${ErrorState} error=${shared.error} onRetry=${shared.reload} />`}
        <${Checkbox} label="Protect its data" checked=${isProtected} onChange=${setProtected}
          hint="Scheduled backups, and a second copy for failover if the cluster can replicate." />
      <//>
    <//>
    ${planned && html`<${PlanDialog} title="Install ${planned.plan.Name}" submit="Install" plan=${planned.plan}
      onApply=${planned.apply} onClose=${() => setPlanned(null)} />`}`;
}
