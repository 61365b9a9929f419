// @ts-check
// Whether the cluster accepts configuration changes, and how to recover it if it never will again.
import { h } from './parts.js';
import { now, may, self } from './feed.js';
import { button, fillIn } from './forms.js';
import { isSingleNode, nodes } from './members.js';

/** A change wakes the sleeping voters. @returns {boolean} */
export const acceptsChanges = () => /** @type {any} */ (now.nodes).quorum || nodes().some(n => n.role === 'voter' && n.asleep && !n.no_wake);

/** Whether this user can change the replicas of models now. */
export const mayPlace = () => may('operator') && acceptsChanges();

/** A single node lacks a quorum only while it starts. @returns {HTMLElement | false} */
export const withoutQuorum = () => may('operator') && !acceptsChanges() && !isSingleNode()
  && h('p', { class: 'dim', 'data-key': 'no quorum' },
    'Replicas cannot be changed, and no model can be pulled or deleted, until enough nodes are back for a quorum.');

/** The web UI cannot do these steps itself, because OllamaMax must be stopped for them. */
export function explainRecovery() {
  const survivor = self().name;
  fillIn({
    title: 'Recover the cluster',
    yes: false,
    run: async () => {},
    text: [
      'Without a quorum, no node can be removed. If you can, start the nodes that are offline instead.',
      `Only if they are gone for good, make ${survivor} the only voter. Do this on ${survivor}:`,
    ],
    fields: [
      h('ol', { class: 'recovery' },
        h('li', {}, 'Stop OllamaMax.'),
        h('li', {}, 'Run ', h('code', {}, 'ollamamax recover'), '. If OllamaMax is installed as a service, use sudo, or run it as administrator.'),
        h('li', {}, 'Start OllamaMax again.'),
        h('li', {}, 'Remove the lost nodes under Nodes.')),
      h('p', {}, `Changes that ${survivor} has missed are lost, so check under Access that no revoked API key is back.`),
    ],
  });
}

/** @returns {HTMLElement | false} */
export const recoveryAdvice = () => may('administrator') && h('div', { class: 'advice row', 'data-key': 'recovery' },
  h('p', {}, 'The cluster has no quorum. If a node is gone for good, recover the cluster before you remove it.'),
  button('Recover the cluster…', explainRecovery));
