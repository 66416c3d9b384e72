// Tells the user how to get back the data that an action has put in the trash.

/** The end of a message; empty without an entry. @type {(entry?: ?string) => string} */
export const undoAdvice = (entry) => (entry ? ` To undo this, restore entry ${entry} under Storage, Trash.` : '');

/** The entry that a request has created. @type {(response: Response) => ?string} */
export const entryOf = (response) => response.headers.get('bramble-trash-entry');

/** Whether a message of an operation names an entry. @type {(line: string) => boolean} */
export const namesEntry = (line) => line.includes('`bramble trash restore ');

/** Replaces the command in a message of an operation. @type {(line: string) => string} */
export const withoutCommand = (line) =>
  line.replace(/run `bramble trash restore (\w+)`/, 'restore entry $1 on the Trash page');
