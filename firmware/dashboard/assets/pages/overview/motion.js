// Moves an application's icon visibly from the node that it has left to the node where it arrives.

import { useLayoutEffect, useRef } from '../../ui.js';

/** @typedef {{application: string, x: number, y: number, isStopped: boolean}} Position */

const MOTION = { duration: 700, easing: 'cubic-bezier(0.4, 0, 0.2, 1)' };

/**
 * Animates the elements of `container` that have `data-application` and `data-node`.
 * @type {(container: {current: HTMLElement | null}) => void}
 */
export function useMotion(container) {
  const shown = useRef(/** @type {Map<string, Position>} */ (new Map()));
  // In a real failover, some time passes between leaving one node and arriving at the next.
  const departures = useRef(/** @type {Map<string, Position>} */ (new Map()));
  useLayoutEffect(() => {
    const icons = /** @type {HTMLElement[]} */ ([...(container.current?.querySelectorAll('[data-application]') ?? [])]);
    /** @type {(icon: HTMLElement) => string} */
    const keyOf = ({ dataset }) => `${dataset.node} ${dataset.application}`;
    const earlier = shown.current;
    // Unlike a bounding box, the offsets ignore a running animation and the scroll position.
    shown.current = new Map(icons.map((icon) => [keyOf(icon), {
      application: icon.dataset.application ?? '',
      x: icon.offsetLeft,
      y: icon.offsetTop,
      isStopped: icon.classList.contains('stops'),
    }]));
    for (const [key, position] of earlier) {
      if (!shown.current.has(key)) departures.current.set(position.application, position);
    }
    if (matchMedia('(prefers-reduced-motion: reduce)').matches) return;
    for (const icon of icons.filter((icon) => !earlier.has(keyOf(icon)))) {
      const name = icon.dataset.application ?? '';
      // A task stays on its lost node until its successor runs.
      const stopped = [...shown.current.values()].find((other) => other.isStopped && other.application === name);
      const from = stopped ?? departures.current.get(name);
      if (!from) continue;
      departures.current.delete(name);
      icon.animate({ translate: [`${from.x - icon.offsetLeft}px ${from.y - icon.offsetTop}px`, '0 0'] }, MOTION);
    }
  });
}
