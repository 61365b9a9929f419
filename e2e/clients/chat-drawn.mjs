// Draws Markdown from a seed, and finds the text that a reader cannot see.

/** Returns a text, and the words and numbers that must show. Each of them occurs once. @param {number} seed */
export function drawMarkdown(seed) {
  let state = seed * 2654435761 % 2 ** 32
  const below = (n) => Math.floor((state = (state * 1664525 + 1013904223) % 2 ** 32) / 2 ** 32 * n)
  const oneOf = (...choices) => choices[below(choices.length)]
  const some = (most, make) => Array.from({ length: 1 + below(most) }, make)

  const wanted = []
  const want = (text) => { wanted.push(text); return text }
  const word = () => want(oneOf('word', 'كلمة', 'מילה', '言葉', 'Wörter', 'long'.repeat(20)) + wanted.length + 'x')
  const digits = () => want(String(1000 + wanted.length))
  const tex = () => oneOf(digits, () => `\\frac{${some(30, digits).join('+')}}{${digits()}}`, () => `${digits()}%${digits()}`)()

  const inline = () => some(4, () => oneOf(
    word, word, () => `**${word()}**`, () => `\`${word()}\``, () => `$${tex()}$`, () => `<${word()}>`, () => `&${word()};`,
    () => `[${word()}](https://example.com "${word()}")`, () => `[${word()}](${word()})`, () => `![${word()}](${word()})`,
  )()).join(' ')

  const item = (marker, depth) => `${marker} ${blocks(depth + 1).replaceAll('\n', '\n' + ' '.repeat(marker.length + 1))}`
  const number = () => want(String(1 + below(10 ** oneOf(1, 2, 4, 9) - 1)) + '.')
  const row = (cells) => `| ${Array.from({ length: cells }, word).join(' | ')} |`

  const leaves = [
    inline, inline, number, () => `## ${inline()}`, () => `[${word()}]: https://example.com/${word()}`, () => `$$${tex()}$$`,
    () => `\`\`\`js ${word()}\n${some(9, word).join(' ')}\n\`\`\``, () => `${row(3)}\n|-|-|-|\n${row(1 + below(5))}`,
    () => `${number()} [x] ${word()}`,
  ]
  const block = (depth) => oneOf(...leaves, ...depth > 3 ? [] : [
    () => some(2, () => item('-', depth)).join('\n'),
    () => some(2, () => item(number(), depth)).join('\n'),
    () => item(number(), depth),
    () => blocks(depth + 1).replace(/^/gm, '> '),
  ])()
  const blocks = (depth) => some(2, () => block(depth)).join('\n\n')

  return { text: some(3, () => blocks(0)).join('\n\n'), wanted }
}

/** Runs in the page. Returns the text of the last response, and its parts that no scrolling brings onto the screen. */
export function readResponse() {
  const root = [...document.querySelectorAll('.a')].at(-1), hidden = []
  let text = ''

  /** Follows a box outwards through the elements that clip it. */
  function isReachable({ left, right }, parent) {
    for (let el = parent; el !== document.body; el = el.parentElement) {
      const { overflowX, direction } = getComputedStyle(el), box = el.getBoundingClientRect()
      if (overflowX === 'visible') continue

      const spare = overflowX === 'auto' ? el.scrollWidth - el.clientWidth : 0
      const [from, to] = direction === 'rtl' ? [box.left - spare, box.right] : [box.left, box.right + spare]
      if (left < from - 1 || right > to + 1) return false
      if (spare > 0) ({ left, right } = box)
    }
    return left >= 0 && right <= innerWidth
  }

  function check(part, boxes, parent) {
    text += part
    const isSeen = boxes.length > 0 && boxes.every((box) => isReachable(box, parent))
    if (/[\p{L}\p{N}]/u.test(part) && !isSeen) hidden.push(part)
  }

  for (const item of root.querySelectorAll('ol > li')) {
    const { left, right } = item.getBoundingClientRect(), { direction, listStyleType } = getComputedStyle(item)
    const width = parseFloat(getComputedStyle(item, '::marker').width), list = item.parentElement
    const box = direction === 'rtl' ? { left: right, right: right + width } : { left: left - width, right: left }
    check(`${item.getAttribute('value') ?? list.start + [...list.children].indexOf(item)}.`, listStyleType === 'none' ? [] : [box], list)
  }

  const walker = document.createTreeWalker(root.querySelector('.text'), NodeFilter.SHOW_TEXT), range = new Range()
  while (walker.nextNode()) {
    const node = walker.currentNode
    for (const { 0: word, index } of node.data.matchAll(/\S+/g)) {
      range.setStart(node, index)
      range.setEnd(node, index + word.length)
      check(word, [...range.getClientRects()], node.parentElement)
    }
  }
  return { text, hidden }
}
