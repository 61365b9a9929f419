// @ts-check
// The dialog that reserves a node for the person who sits at it.
import { call } from './feed.js';
import { choice, fillIn } from './forms.js';

/** @type {Record<string, string>} */
const durations = { '1h': '1 hour', '3h': '3 hours', '6h': '6 hours', '12h': '12 hours', '1d': '1 day', '3d': '3 days', '7d': '1 week' };

/** @type {(n: {name: string}) => void} */
export const reserve = n => fillIn({
  title: `Reserve ${n.name}`,
  yes: 'Reserve node',
  text: [
    'Running responses finish or move to another node. Then the models that the cluster has loaded leave its memory.',
    'Models that only this node has are unavailable meanwhile. The reservation ends by itself, or when you choose End reservation.',
  ],
  fields: [choice('Duration', 'duration', Object.entries(durations), '3h')],
  same: ({ duration }) => `ollamamax drain ${n.name} --for ${duration}`,
  async run({ duration }) {
    await call('POST', `/api/v1/nodes/${encodeURIComponent(n.name)}/reserve`, { for: duration });
    return `${n.name} is reserved for ${durations[duration]}.`;
  },
});
