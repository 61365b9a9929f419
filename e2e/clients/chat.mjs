// Uses the chat as a person does. This script is also the engine behind the node: it writes each answer when it wants.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { compute, expect, launch } from './browser.mjs'
import * as answers from './chat-answers.mjs'
import { expectNoFlaws, watch } from './checks.mjs'
import { patience } from './patience.mjs'

const { NODE_URL: url, SHOTS: shots } = process.env
const keys = JSON.parse(process.env.KEYS), again = JSON.parse(process.env.AGAIN), pid = Number(process.env.PID)
const engine = createServer().listen(Number(process.env.ENGINE.split(':')[1]), '127.0.0.1')
engine.keepAliveTimeout = 0 // else it may close a connection just as a request comes
const browser = await launch()
const context = await browser.newContext({ viewport: { width: 390, height: 800 }, permissions: ['clipboard-read', 'clipboard-write'] })
const page = await context.newPage(), problems = [], fetched = []
watch(page, problems)
page.on('request', (request) => fetched.push(request.url()))
const answer = page.locator('.a').last(), foot = page.locator('.foot').last(), question = page.getByLabel('Message')
let restarted

/** @param {string} name */
const press = (name) => page.getByRole('button', { name, exact: true }).last().click()
/** @param {string | RegExp} text */
const see = (text) => page.getByText(text).last().waitFor()
/** Waits until the clipboard has a text. @param {string} text */
const copied = (text) => expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe(text)
const history = page.getByRole('complementary', { name: 'Chat history' })
const models = () => page.getByLabel('Model').locator('option').allTextContents()

/** Returns the engine's side of the next request. */
async function request() {
  const [incoming, response] = await once(engine, 'request', { signal: AbortSignal.timeout(patience) })
  const { model, messages, think } = await json(incoming)
  /** @param {object} record */
  const write = (record) => response.write(JSON.stringify({ model, created_at: new Date(), done: false, ...record }) + '\n')
  response.setHeader('Content-Type', 'application/x-ndjson')
  return {
    model, messages, think, response,
    /** @type {(content: string, thinking?: string) => void} */
    say: (content, thinking) => write({ message: { role: 'assistant', content, thinking } }),
    async end() {
      write({ message: { role: 'assistant', content: '' }, done: true, done_reason: 'stop' })
      response.end()
      await foot.getByText('first token after').waitFor()
    },
  }
}

/** @param {string} text */
async function ask(text) {
  await question.fill(text)
  const [reply] = await Promise.all([request(), question.press('Enter')])
  return reply
}

/** @type {(text: string, whole: string) => Promise<object[]>} */
async function exchange(text, whole) {
  const reply = await ask(text)
  reply.say(whole)
  await reply.end()
  return reply.messages
}

/** @param {string} name */
async function signIn(name) {
  await page.getByLabel('Your key').fill(keys[name])
  await press('Sign in')
  await page.getByLabel('Model').selectOption('talks')
}

/** A phone's chat has no header. */
async function signOut() {
  await press('More')
  await press('Sign out')
}

/** Runs axe, and checks that nothing is wider than the screen. @param {string} what */
async function check(what) {
  if (shots) await page.screenshot({ path: `${shots}/chat ${what}.png` })
  await expectNoFlaws(page, what)
}

/** Runs check on a screen that shows the whole chat: axe cannot judge what lies under the form. @type {(what: string, width?: number) => Promise<void>} */
async function checkWhole(what, width = 390) {
  await page.setViewportSize({ width, height: 800 })
  await page.setViewportSize({ width, height: await page.evaluate(() => document.scrollingElement.scrollHeight) })
  await check(what)
  await page.setViewportSize({ width: 390, height: 800 })
}

/** Runs checkWhole on a phone and on a wide screen, in both themes. @param {string} what */
async function checkEverywhere(what) {
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme })
    for (const width of [390, 1280]) await checkWhole(`${what} ${colorScheme} ${width}`, width)
  }
}

async function firstPaint() {
  await page.addInitScript(() => new MutationObserver(() => {
    if (document.querySelector('.say-it')) window.drawn ??= performance.now()
  }).observe(document, { childList: true, subtree: true }))
  await page.goto(url + '/ui/#/chat')
  await signIn('ann')
  const session = await context.newCDPSession(page)
  await session.send('Network.clearBrowserCache')
  await page.reload()
  await question.waitFor()
  const [sent, unpacked] = await compute(page, () => {
    const files = [...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')].filter((e) => e.startTime <= window.drawn)
    return ['encodedBodySize', 'decodedBodySize'].map((size) => files.reduce((sum, e) => sum + e[size], 0))
  })
  assert(sent > 10_000 && sent < 150_000, `${sent} bytes before the chat was drawn`)
  console.log(`the chat's first paint: ${Math.round(sent / 1000)} kB, unpacked ${Math.round(unpacked / 1000)} kB`)
  await page.getByLabel('Model').selectOption('talks')
  await expect.poll(async () => (await models()).map((name) => name.replace(/x+$/, '')).sort()).toEqual([answers.tag, 'sees', 'talks'])
}

async function anEmptyChat() {
  await page.getByRole('heading', { name: /What would.you like to ask/ }).waitFor()
  await see('talks runs on studio.')
  await checkEverywhere('empty')
}

async function markdown() {
  await exchange('Hello', 'Hello, **Ann**.')
  await answer.locator('strong').waitFor()

  const reply = await ask('How do I install it?'), cut = answers.steps.indexOf('- not a step')
  reply.say(answers.steps.slice(0, cut))
  await answer.locator('ol > li pre', { hasText: 'greets' }).waitFor() // half a block of code is code
  reply.say(answers.steps.slice(cut))
  await reply.end()
  await expect(answer.locator('.text > div > ol > li')).toHaveCount(4)
  await expect(answer.locator('ol ul li')).toHaveText(['On Linux, take the deb.', 'On a Mac, take the archive.'])
  await expect(answer.locator('ol ol li')).toHaveText(['first this', 'then that'])
  await expect(answer.locator('.text > div > ol > li:last-child')).toHaveText(['Done, for $5 and $10, or $5-$10, in $HOME/$USER.'])
  await expect.poll(() => answer.locator('tbody td').allInnerTexts()).toEqual(['a | b', '1\n2', 'AT&T'])
  for (const name of ['Done', 'Not done']) await expect(answer.getByRole('img', { name, exact: true })).toHaveCount(1)
  await expect(answer.locator('blockquote a')).toHaveAttribute('href', 'https://example.com/manual?a=1&b=2')
  await answer.locator('.is-cmnt', { hasText: 'greets' }).waitFor()
  await press('Copy code')
  await see('Copied.')
  await copied('all:\n\techo "hello" # greets\n\n- not a step')
  await press('Copy')
  await copied(answers.steps)
  await expect(answer.locator('.math'), 'prices were taken for mathematics').toHaveCount(0)

  await exchange('And the formulas?', answers.formulas)
  await answer.locator('.math.block mfrac msqrt').waitFor()
  await expect(answer.locator('math')).toHaveCount(4)
  await expect(answer.locator('h2, li')).toHaveCount(0)
  await see('This is none: $\\frac{1$.')
  await checkEverywhere('markdown')
}

// However an answer is cut into pieces, and wherever another machine goes on, it looks the same. A long one is not read again and again.
async function growing() {
  const found = await compute(page, async (text) => {
    const { markdown } = await import('./markdown.js'), { Lexer } = await import('./lib/marked/marked.esm.js')
    const shown = (whole, places = []) => {
      const view = markdown(() => '')
      view.show(whole, places, false)
      return view.el.innerHTML
    }
    const differs = [], pieces = markdown(() => ''), whole = shown(text)
    for (let i = 1; i <= text.length; i++) {
      pieces.show(text.slice(0, i), [], false)
      if (pieces.el.innerHTML !== shown(text.slice(0, i))) differs.push(`cut at ${i}`)
      if (i % 3 === 0 && shown(text, [i]) !== whole) differs.push(`mark at ${i}`)
    }
    const long = markdown(() => ''), part = 'Some *words* here.\n\n1. one\n2. two\n\n```\ncode\n```\n\n', { lex } = Lexer.prototype
    let read = 0
    Lexer.prototype.lex = function (source) { read += source.length; return lex.call(this, source) }
    for (let i = 1; i <= 300; i++) long.show(part.repeat(i), [], i === 300)
    Lexer.prototype.lex = lex
    const deep = markdown(() => '')
    deep.show('>'.repeat(20_000) + ' deep', [], true)
    return { differs, times: read / (300 * part.length), deep: deep.el.textContent.slice(-4) }
  }, answers.steps.slice(0, answers.steps.indexOf('> Read')))
  assert.deepEqual([found.differs, found.deep], [[], 'deep'])
  assert(found.times > 1 && found.times < 5, `a long answer was read ${found.times} times`)
}

async function hostileText() {
  await press('New chat')
  await page.getByLabel('Model').selectOption((await models()).find((name) => name.startsWith('<')))
  await press('System prompt')
  await page.getByRole('textbox', { name: 'System prompt' }).fill('x'.repeat(20_001))
  await press('Save')
  await see('A system prompt can have at most 20,000 characters')
  await page.getByRole('textbox', { name: 'System prompt' }).fill(answers.tag.repeat(9))
  await check('system prompt')
  await press('Save')
  const reply = await ask(answers.tag + 'q'.repeat(200))
  assert.deepEqual(reply.messages[0], { role: 'system', content: answers.tag.repeat(9) })
  reply.say('', answers.tag)
  reply.say(answers.hostile)
  await reply.end()
  await answer.getByText('Reasoning').click()
  await answer.locator('.thoughts p', { hasText: answers.tag }).waitFor()
  await answer.locator('.math.block math').waitFor()
  await expect(answer).toContainText('<script>alert(1)</script>', { useInnerText: true })
  await expect(answer.locator('strong')).toHaveText(['bold'])
  await expect.poll(() => answer.locator('[href]').evaluateAll((all) => all.map((a) => a.href)))
    .toEqual(['mailto:ann@example.com', 'https://example.com/cat.png'])
  await expect(page.locator('main :is(img, script, iframe, .seam), .a [id]')).toHaveCount(0)
  assert.deepEqual(fetched.filter((address) => !address.startsWith(url) || /secret(?!\.js$)/.test(address)), [])
  await checkWhole('hostile')
  await press('Chat history')
  await history.getByText(answers.tag).first().waitFor()
  await check('earlier chats')
  await press('Close')

  await exchange('Much', answers.costly)
  await answer.locator('math', { hasText: '1234' }).waitFor() // the last formula
  await expect(answer.locator('math')).toHaveCount(1)
  await expect(answer.locator('table')).toHaveCount(0)
  await exchange('Deep', answers.stairs)
  await see('> step 39')

  await exchange('More', answers.endless)
  await see('Still here.')
  await page.reload() // ends the highlighter
}

async function earlierChatsAndRetry() {
  await see('Still here.')
  await press('Chat history')
  await press('Delete ' + (answers.tag + 'q'.repeat(200)).slice(0, 100))
  await press('Delete')
  await page.locator('#chats li').nth(1).waitFor({ state: 'detached' }) // a role would not match while the popover is closed
  await expect(page.locator('.turn'), 'the deleted chat is still open').toHaveCount(0)
  await page.getByRole('button', { name: /^Hello/ }).click()
  await answer.locator('mfrac').waitFor()

  const [refused] = await Promise.all([request(), press('Retry')])
  refused.response.writeHead(400).end(JSON.stringify({ error: answers.tag }))
  await foot.getByText(answers.tag).waitFor()
  await page.getByLabel('Model').selectOption('sees')
  const [reply] = await Promise.all([request(), press('Retry')])
  assert.equal(reply.model, 'sees')
  assert.deepEqual(reply.messages.map((m) => m.content), ['Hello', 'Hello, **Ann**.', 'How do I install it?', answers.steps, 'And the formulas?'])
  reply.say('Another answer')
  await see('Another answer')
  await expect(page.locator('.by').last()).toHaveText('studio', { useInnerText: true })
  await Promise.all([once(reply.response, 'close'), press('Stop')])
  await foot.getByText('Stopped.').waitFor()
  await expect(page.locator('.turn')).toHaveCount(3)
}

// On a wide screen the history is a sidebar, in which a chat's Delete button follows it in the order of the Tab key.
async function theSidebar() {
  await page.setViewportSize({ width: 1280, height: 800 })
  await press('New chat')
  const reply = await ask('For a moment')
  reply.say('', 'A short answer will do.')
  reply.say('Yes, and')
  await answer.getByText('Reasoning').click()
  await history.locator('[aria-current]', { hasText: 'For a moment' }).waitFor()
  await expect(page.locator('.turn .acts:visible'), 'want no Copy or Retry before the response has ended').toHaveCount(0)
  await check('generating')
  await reply.end()
  await expect(history.locator('bdi')).toHaveText(['For a moment', 'Hello'])

  await history.getByRole('button', { name: 'Hello', exact: true }).press('Enter')
  await see('Another answer')
  await history.getByRole('button', { name: 'For a moment', exact: true }).press('Tab')
  await page.keyboard.press('Enter')
  await press('Delete')
  await history.getByText('For a moment').waitFor({ state: 'detached' })
  await history.locator('.new:focus').waitFor()
  await expect(page.locator('.turn'), 'deleting another chat has closed the open one').toHaveCount(3)
  await page.setViewportSize({ width: 390, height: 800 })
}

async function pictures() {
  await press('New chat')
  const png = await page.evaluate(() => Object.assign(document.createElement('canvas'), { width: 3200, height: 200 }).toDataURL().split(',')[1])
  const photo = { name: 'photo.png', mimeType: 'image/png', buffer: Buffer.from(png, 'base64') }
  const choose = async (...files) => (await Promise.all([page.waitForEvent('filechooser'), press('Attach image')]))[0].setFiles(files)
  await choose({ ...photo, name: answers.tag, buffer: Buffer.from('no picture') })
  await see(`cannot read ${answers.tag} as an image`)
  await choose(photo, photo, photo, photo, photo)
  await see('A message can have at most 4 images')
  await press('Remove image 4')
  await page.getByLabel('Model').selectOption('talks')
  await expect(page.getByRole('button', { name: 'Attach image' })).toHaveCount(0)
  await press('Send')
  await see('talks does not support images')
  await page.getByLabel('Model').selectOption('sees')
  await checkWhole('pictures')
  const [{ images }] = await exchange('What is this?', 'Nothing.')
  const size = await compute(page, async (jpeg) => {
    const { width, height } = await createImageBitmap(new Blob([Uint8Array.from(atob(jpeg), (c) => c.charCodeAt(0))]))
    return [width, height]
  }, images[0])
  assert.deepEqual([images.length, images[0].slice(0, 4), size], [3, '/9j/', [1600, 100]])
  await page.reload()
  await page.locator('.turn').getByRole('img', { name: 'Attached image 3' }).waitFor()
  await page.getByLabel('Model').selectOption('talks')
  assert.equal((await exchange('And now?', 'I see nothing.'))[0].images, undefined)
}

async function thinkingAndDropping() {
  await press('New chat')
  await expect(page.getByRole('button', { name: 'Think', exact: true }), 'talks cannot think').toHaveCount(0)
  await page.getByLabel('Model').selectOption('sees')
  const first = await ask('Think about it.')
  assert.equal(first.think, undefined)
  await foot.getByText('Loading sees on studio…').waitFor()
  await check('loading')
  first.say('Done.')
  await first.end()

  await press('Think')
  const dataTransfer = await page.evaluateHandle(async () => {
    const data = new DataTransfer(), canvas = document.createElement('canvas')
    data.items.add(new File([await new Promise((resolve) => canvas.toBlob(resolve))], 'dropped.png'))
    return data
  })
  await page.locator('.log').dispatchEvent('drop', { dataTransfer })
  await page.getByRole('button', { name: 'Remove image 1' }).waitFor()
  await question.fill('Just say it.')
  await page.reload()
  await page.getByRole('button', { name: 'Remove image 1' }).waitFor()
  await page.getByRole('button', { name: 'Think', pressed: false }).waitFor()

  const [second] = await Promise.all([request(), press('Send')])
  assert.deepEqual([second.think, second.messages.at(-1).content, second.messages.at(-1).images.length], [false, 'Just say it.', 1])
  second.say('It.')
  await second.end()
}

async function editing() {
  await page.getByRole('button', { name: 'Edit question', exact: true }).first().click()
  await page.getByLabel('Edited question').fill('Think again.')
  await checkEverywhere('editing')
  const [reply] = await Promise.all([request(), press('Send again')])
  assert.deepEqual(reply.messages.map((m) => m.content), ['Think again.'])
  reply.say('Line\n\n'.repeat(80))
  await reply.end()

  await press('Previous version')
  await expect(page.locator('.q')).toHaveText(['Think about it.', 'Just say it.'])
  await checkEverywhere('versions')
  await press('Next version')
  await expect(page.locator('.q')).toHaveText(['Think again.'])
}

async function theScrollPositionStays() {
  const position = () => page.evaluate(() => scrollY)
  const reply = await ask('Go on.')
  await page.evaluate(async () => {
    scrollTo(0, 300)
    await new Promise(requestAnimationFrame) // the page has now got the event
  })
  reply.say('More\n\n'.repeat(20))
  await reply.end()
  await expect.poll(position, 'after new text').toBe(300)

  await page.getByRole('link', { name: 'Models', exact: true }).click()
  await page.getByRole('heading', { name: 'Models' }).waitFor()
  await page.getByRole('link', { name: 'Chat', exact: true }).click()
  await expect.poll(position, 'after another view').toBe(300)

  await page.reload()
  await see('Go on.')
  await expect.poll(position, 'after a reload').toBe(300)
}

async function aGuestsPhone() {
  const phone = await browser.newPage({ viewport: { width: 390, height: 800 }, isMobile: true, hasTouch: true })
  await phone.goto(url + '/ui/#/chat')
  await phone.getByLabel('Your key').fill(keys.bob)
  await phone.keyboard.press('Enter')
  await phone.getByLabel('Model').selectOption('talks')
  await phone.getByLabel('Message').pressSequentially('a\nb')
  await expect(phone.getByLabel('Message')).toHaveValue('a\nb')

  const error = "'talks' is only on pc, which is offline: `ollama pull talks` would put the registry's version on this node"
  await phone.route('**/api/chat', (route) => route.fulfill({ status: 404, json: { error } }))
  await phone.getByRole('button', { name: 'Send' }).tap()
  await expect(phone.locator('.foot')).toHaveText("'talks' is only on pc, which is offline. If this continues, tell the person who invited you.")
  await phone.close()
}

// The chat's limits that no other step reaches.
async function limits() {
  await question.evaluate((field) => { field.value = 'q'.repeat(200_001); field.form.requestSubmit(); field.value = '' })
  await see('A message can have at most 200,000 characters')
  const reply = await ask('Think for ever.'), closed = once(reply.response, 'close')
  for (let i = 0; i < 10; i++) reply.say('', 't'.repeat(50_000))
  reply.say('!')
  await foot.getByText('Stopped after 500,000 characters.').waitFor()
  await closed

  const found = await compute(page, async () => {
    const { readPicture } = await import('./chat-pictures.js'), { highlight } = await import('./highlight.js')
    const picture = await readPicture(new File([new ArrayBuffer(20e6 + 1)], 'big.png')).catch((problem) => problem.message)
    return { picture, pieces: (await highlight('if '.repeat(16_667), 'js')).length }
  })
  assert.equal(found.pieces, 1)
  assert.match(found.picture, /big.png is larger than 20 MB/)
}

async function theNextPerson() {
  await signOut()
  await signIn('bob')
  await expect.poll(async () => (await models()).filter((name) => !name.startsWith('<')).sort()).toEqual(['sees', 'talks'])
  await press('Chat history')
  await see('There are no chats yet.')
  await press('Close')
  await expect(page.locator('.turn')).toHaveCount(0)

  await exchange('Of Bob', 'Yes.')
  await page.evaluate(async () => {
    const { saveChat } = await import('./chat-store.js'), { findChat } = await import('./chat-keeper.js'), { chatOwner } = await import('./chat.js')
    const chat = await findChat(chatOwner(), sessionStorage.openChat)
    for (let i = 1; i <= 50; i++) await saveChat({ ...chat, id: `copy ${i}`, turns: [{ ...chat.turns[0], question: `Number ${i}` }] })
  })
  await press('Chat history')
  await see('Number 50')
  await expect(history.locator('li'), 'an old chat was dropped').toHaveCount(51)
  await press('Delete all')
  await press('Delete')
  await see('There are no chats yet.')
  await press('Close')
  await signOut()
  await signIn('ann')
  await press('Chat history')
  await history.getByText('What is this?').waitFor()
  await history.locator('li').nth(1).waitFor()
  await press('Close')
}

/** @param {number} id of a process */
function exists(id) {
  try { return process.kill(id, 0) } catch { return false }
}

async function theMachineFails() {
  const lost = page.getByRole('alert').filter({ hasText: /studio stopped responding.*no other node is exposed on the network/ })
  const reply = await ask('Tell me a story.')
  reply.say('Once upon')
  await see('Once upon')
  process.kill(pid, 'SIGSTOP') // as without power: no connection is closed
  await lost.waitFor()
  await foot.getByText(/No tokens for \d+ s/).waitFor()
  await checkWhole('lost')

  // It starts again, and at first does not know the model.
  const continued = request()
  await page.route('**/api/chat', (route) => route.fulfill({ status: 404, json: { error: 'model not found' } }), { times: 1 })
  process.kill(pid, 'SIGKILL')
  while (exists(pid)) await pause(20) // it still has its ports and its data directory
  restarted = spawn(again[0], again.slice(1), { stdio: 'ignore' })
  const trial = await continued, resumed = request()
  trial.response.setHeader('Content-Type', 'application/json')
  trial.response.end(JSON.stringify({ _debug_info: { rendered_template: trial.messages.at(-1).content } })) // an open template
  const rest = await resumed
  assert.deepEqual(rest.messages.at(-1), { role: 'assistant', content: 'Once upon' })
  rest.say(' a time')
  await answer.locator('.seam').waitFor()
  await see('a time')
  await checkWhole('resumed', 1280)
  await lost.waitFor({ state: 'detached' })

  restarted.kill('SIGKILL')
  await lost.waitFor()
  await foot.getByText(/No tokens for \d+ s/).waitFor()
  await press('Stop')
  await foot.getByText('Stopped.').waitFor()
}

try {
  for (const step of [firstPaint, anEmptyChat, markdown, growing, hostileText, earlierChatsAndRetry, theSidebar, pictures,
    thinkingAndDropping, editing, theScrollPositionStays, aGuestsPhone, limits, theNextPerson, theMachineFails]) await step()
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(problems, (await page.locator('body').innerText()).slice(-1500))
  throw problem
} finally {
  restarted?.kill('SIGKILL')
  engine.close().closeAllConnections()
  await browser.close()
}
