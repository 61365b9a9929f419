// @ts-check
// Puts a node's errors into the words of the web UI. The node writes its hints for the command line.

/** What to do in the web UI, for the error codes whose hints name a command. @type {Record<string, string>} */
const hints = {
  no_key: 'ask an admin for a new API key or an invitation',
  key_expired: 'ask an admin for a new one',
  key_unknown: 'somebody may have removed it in the meantime',
  no_quorum: 'the Overview shows which nodes are offline',
  not_leader: 'try again in a moment',
  unknown_node: 'the Nodes view lists the nodes',
  unknown_model: 'the Models view lists the models',
  unknown_plan: 'the Faults view lists the repairs',
};

/** Other commands stay, because the web UI may have no way to do the same. @type {(error: {code?: string, hint?: string}) => string} */
export const hintFor = ({ code = '', hint = '' }) => hint.includes('`ollamamax ') && hints[code] || hint;

/** Gives a text a capital letter and a full stop. @type {(text: string) => string} */
export const sentence = text => text.replace(/^./, first => first.toUpperCase()).replace(/(?<![.?])$/, '.');

/** Describes the failure of a change, which the node may have made if only its response was lost. @type {(error: any) => string} */
export const failedChange = ({ message, isUnanswered }) => isUnanswered
  ? 'The node is not responding, but the change may have taken effect. Check that when the connection is back, or try again.'
  : message;
