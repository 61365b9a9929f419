// An ESLint rule that refuses an assertion on a single read of the DOM, which fails whenever the page draws a moment later.
// It follows a read through the variables and functions of one file, but not through parameters or imports.

/** The methods of Playwright's pages and locators that return what is there now. */
const readers = new Set([
  '$', '$$', '$eval', '$$eval', 'all', 'allInnerTexts', 'allTextContents', 'ariaSnapshot', 'boundingBox', 'content', 'count', 'evaluate',
  'evaluateAll', 'getAttribute', 'innerHTML', 'innerText', 'inputValue', 'isChecked', 'isDisabled', 'isEditable', 'isEnabled', 'isHidden',
  'isVisible', 'textContent', 'title', 'url',
])

const isRead = ({ callee }) => readers.has(callee?.property?.name) && callee.object.name !== 'Promise'
const isFunction = (node) => node.type.includes('Function')
const isInside = (node, outer) => outer.range[0] <= node.range[0] && node.range[1] <= outer.range[1]

/** Returns the arguments that a call asserts something about. A message, and the value that a matcher wants, may come from any read. */
function assertedBy({ callee, arguments: args }) {
  const method = callee.object?.name === 'assert' && callee.property.name
  if (callee.name === 'assert' || callee.name === 'expect' || method === 'ok') return args.slice(0, 1)
  return method && method !== 'fail' ? args.slice(0, 2) : []
}

/** Returns the name with which a chain of calls and properties begins. */
const rootOf = (node) => node.name ?? (node.callee || node.object ? rootOf(node.callee ?? node.object) : '')

function create(context) {
  const source = context.sourceCode
  const childrenOf = (node) => source.visitorKeys[node.type].flatMap((key) => node[key] ?? []).filter(Boolean)

  /** Returns the expressions that were assigned to a variable, or the function that it names. */
  function valuesOf(identifier) {
    const variable = source.getScope(identifier).references.find((reference) => reference.identifier === identifier)?.resolved
    if (!variable) return []

    const functions = variable.defs.filter((def) => def.type === 'FunctionName').map((def) => def.node)
    return [...functions, ...variable.references.flatMap((reference) => reference.writeExpr ?? [])]
  }

  function returnedIn(node) {
    if (node.type === 'ReturnStatement') return node.argument ?? []
    return isFunction(node) ? [] : childrenOf(node).flatMap(returnedIn)
  }

  /** Returns the nodes from which an expression gets its value. An awaited call observes something new, whatever its arguments are. */
  function sourcesOf(node) {
    if (node.type === 'Identifier') return valuesOf(node)
    if (isFunction(node)) return node.expression ? [node.body] : returnedIn(node.body)

    const isAwaitedCall = node.type === 'CallExpression' && node.parent.type === 'AwaitExpression'
    return isAwaitedCall && rootOf(node) !== 'Promise' ? [node.callee] : childrenOf(node)
  }

  /** Reports whether a value comes from a read that the block retried, if there is one, does not repeat. */
  function isReadOnce(node, retried, seen = new Set()) {
    if (seen.has(node)) return false
    seen.add(node)

    const isRepeated = node.type === 'AwaitExpression' && retried && isInside(node, retried)
    if (isRepeated) return false
    if (isRead(node)) return !retried || !isInside(node, retried)
    return sourcesOf(node).some((from) => isReadOnce(from, retried, seen))
  }

  return {
    CallExpression(call) {
      const retried = source.getAncestors(call).findLast((outer) => outer.callee?.name === 'eventually')
      if (assertedBy(call).some((value) => isReadOnce(value, retried))) context.report({ node: call, messageId: 'singleRead' })
    },

    'ExpressionStatement > CallExpression'(call) {
      if (['expect', 'eventually'].includes(rootOf(call))) context.report({ node: call, messageId: 'notAwaited' })
    },
  }
}

const messages = {
  singleRead: 'This asserts on a single read of the page. Use expect(locator), expect.poll or eventually from browser.mjs, which retry.',
  notAwaited: 'Without await, the script goes on before this assertion has passed.',
}

export default { meta: { type: 'problem', messages }, create }
