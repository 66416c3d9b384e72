// Says what becomes of the files that a container has written outside its mounts.

/** @type {(isInStack: boolean) => string} */
export const layerNote = (isInStack) => (isInStack
  ? 'Files outside volumes go to the trash if Bramble recognizes data among them, and are otherwise lost.'
  : 'Files outside volumes are lost.');
