// The design system: everything that a page builds its view from.

export { useAction, useModule, useResource } from './lib/hooks.js';
export { Activity } from './ui/activity.js';
export { Links, Survival } from './ui/applications.js';
export { Button, Code, CopyButton, Menu } from './ui/buttons.js';
export { NodeMeters } from './ui/cluster.js';
export { confirm, Dialog, FormDialog } from './ui/dialogs.js';
export { Ago, Badge, Empty, ErrorState, Loading, Meter, Notice, Progress, Resource, Tag } from './ui/feedback.js';
export { Checkbox, FileField, Form, SearchField, SelectField, TextField } from './ui/forms.js';
export { classes, html, Icon, loadStyles, withCode } from './ui/html.js';
export { Card, Facts, PageHeader, Stat, Table, Tabs } from './ui/layout.js';
export { PendingNodes, RejectedNodes } from './ui/pending.js';
export { Problems } from './ui/problems.js';
export { toast } from './ui/toasts.js';
export { useCallback, useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from './vendor/hooks.mjs';
export { computed, signal } from './vendor/signals.mjs';
