// @ts-check
// The dialog that deletes a model on all nodes.
import { ask, tag } from './parts.js';
import { call } from './feed.js';
import { dead, nodes as members } from './overview.js';
import { quoted } from './rights.js';

/** @typedef {{node: string, digest?: string, weights?: string, added_by_user?: boolean}} Replica */

/** @type {(m: {name: string, replicas: Replica[], in_other_engines?: Replica[]}) => void} */
export function deleteEverywhere(m) {
  const name = tag(m.name);
  const replicas = m.replicas.map(r => ({ node: r.node, digest: r.digest || r.weights || '', added_by_user: r.added_by_user }));
  const nodes = (/** @type {Replica[]} */ list) => list.map(r => r.node).join(', ');
  const own = nodes(replicas.filter(r => r.added_by_user)), added = nodes(m.in_other_engines || []);
  const down = members().filter(dead).map((/** @type {{name: string}} */ n) => n.name);
  const offline = nodes(replicas.filter(r => r.added_by_user && down.includes(r.node)));
  ask({
    title: `Delete ${name} everywhere?`, yes: 'Delete everywhere', danger: true, same: `ollamamax rm ${quoted(name)} --everywhere`,
    text: [`This deletes the model from ${nodes(replicas)}, and cannot be undone.`,
      own && `That includes users' own copies on ${own}.`, added && `The added engines on ${added} keep the model.`,
      offline && `An offline node keeps its copy, so you will have to repeat this later for ${offline}.`],
    run: async () => {
      /** @type {{deleted: string[], kept: {node: string, why: string}[]}} */
      const { deleted, kept } = await call('POST', `/api/v1/models/${encodeURIComponent(m.name)}/delete`, { replicas });
      const done = deleted.length > 0 ? `Deleted ${name} from ${deleted.join(', ')}.` : `No replica of ${name} was deleted.`;
      return [done, ...kept.map(k => `It is still on ${k.node}: ${k.why}.`)].join(' ');
    },
  });
}
