// The chat's rule: text that a user has seen or typed is never lost unless they delete it. This script tries every action at every
// moment. It is also the engine behind the node, and the network between the browser and the node.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { connect, createServer as createTCPServer } from 'node:net'
import { json } from 'node:stream/consumers'
import { compute, expect, launch } from './browser.mjs'
import { patience } from './patience.mjs'

/**
 * What the user has seen and typed in one chat. The chat is listed under its question, or else under its draft.
 * @typedef {{draft: string, question?: string, response?: string, edit?: string, reply?: Awaited<ReturnType<typeof request>>}} Texts
 */

const keys = JSON.parse(process.env.KEYS)
const engine = createServer().listen(Number(process.env.ENGINE.split(':')[1]), '127.0.0.1')
engine.keepAliveTimeout = 0 // else it may close a connection just as a request comes

const connections = new Set()
const network = createTCPServer((near) => {
  const far = connect(Number(new URL(process.env.NODE_URL).port), '127.0.0.1')
  for (const [from, to] of [[near, far], [far, near]]) from.on('error', () => {}).on('close', () => to.destroy()).pipe(to)
  connections.add(near)
}).listen(0, '127.0.0.1')
await once(network, 'listening')
const url = `http://127.0.0.1:${network.address().port}/ui/#/chat`

const browser = await launch()
const context = await browser.newContext({ viewport: { width: 1280, height: 800 } })
const problems = []
context.on('weberror', (problem) => problems.push(problem.error().stack))
const page = await context.newPage()
const log = page.getByRole('log'), message = page.getByLabel('Message', { exact: true }), editor = page.getByLabel('Edited question')

/** @type {(name: string, tab?: typeof page) => Promise<void>} */
const press = (name, tab = page) => tab.getByRole('button', { name, exact: true }).last().click()
/** @type {(texts: Texts) => string} */
const titleOf = (texts) => texts.question ?? texts.draft

/** Returns the engine's side of the next request. */
async function request() {
  const [incoming, response] = await once(engine, 'request', { signal: AbortSignal.timeout(patience) })
  await json(incoming)
  /** @type {(content: string, done?: boolean) => string} */
  const record = (content, done = false) => JSON.stringify({ model: 'talks', message: { role: 'assistant', content }, done }) + '\n'
  response.setHeader('Content-Type', 'application/x-ndjson')
  return {
    say: (content) => response.write(record(content)),
    end: () => response.end(record('', true)),
    refuse: () => response.writeHead(400).end('{"error":"refused"}'),
  }
}

/** @param {string} name */
async function signIn(name) {
  await page.getByLabel('Your key').fill(keys[name])
  await page.keyboard.press('Enter')
  await page.getByLabel('Model', { exact: true }).selectOption('talks')
}

/** @type {(texts: Texts, tab?: typeof page) => Promise<void>} */
async function expectShown({ question, response, edit, draft }, tab = page) {
  await expect(tab.getByLabel('Message', { exact: true })).toHaveValue(draft)
  if (response) await expect(tab.getByRole('log')).toContainText(response)
  if (edit) await expect(tab.getByLabel('Edited question')).toHaveValue(edit)
  else if (question) await expect(tab.locator('.q')).toHaveText(question)
}

/** Each moment begins in a new chat. @type {Record<string, (name: string) => Promise<Texts>>} */
const moments = {
  async 'before the first question'(name) {
    await message.fill(`Draft ${name}`)
    return { draft: `Draft ${name}` }
  },

  async 'during a response'(name) {
    const texts = { question: `Question ${name}`, response: `Response ${name}.`, draft: `Draft ${name}` }
    await message.fill(texts.question)
    const [reply] = await Promise.all([request(), message.press('Enter')])
    await message.fill(texts.draft)
    reply.say(texts.response)
    await expect(log).toContainText(texts.response)
    return { ...texts, reply }
  },

  async 'while a question is edited'(name) {
    const { reply, ...texts } = await moments['during a response'](name)
    reply.end()
    await press('Edit question')
    await editor.fill(`Edit ${name}`)
    return { ...texts, edit: `Edit ${name}` }
  },
}

/** Has a running response go on to its end. @param {Texts} texts */
function finish(texts) {
  if (!texts.reply) return
  texts.reply.say(' The end.')
  texts.reply.end()
  texts.response += ' The end.'
}

/** Presses a button whose request the engine refuses. @param {string} name */
async function pressAndFail(name) {
  const [reply] = await Promise.all([request(), press(name)])
  reply.refuse()
  await expect(page.locator('.foot')).toContainText('refused')
}

/** Makes every write to the browser's storage fail, or work again. @param {boolean} isFull */
const fillStorage = (isFull) => page.evaluate((isFull) => {
  window.working ??= [IDBObjectStore.prototype.put, Storage.prototype.setItem]
  const refuse = () => { throw new DOMException('', 'QuotaExceededError') }
  ;[IDBObjectStore.prototype.put, Storage.prototype.setItem] = isFull ? [refuse, refuse] : window.working
}, isFull)

/**
 * Each action ends in the chat where it began. If its button does not exist at every moment, "only" lists the moments.
 * @type {Record<string, {only?: string[], run: (texts: Texts) => Promise<unknown>}>}
 */
const actions = {
  'a reload': { run: () => page.reload() },

  'another chat': {
    async run(texts) {
      await press('New chat')
      await expect(message, 'the draft has followed into another chat').toHaveValue('')
      finish(texts)
      await press(titleOf(texts))
    },
  },

  'another view': {
    async run(texts) {
      await page.getByRole('link', { name: 'Models', exact: true }).click()
      await expect(log).toHaveCount(0)
      finish(texts)
      await page.getByRole('link', { name: 'Chat', exact: true }).click()
    },
  },

  'Stop': { only: ['during a response'], run: () => press('Stop') },

  'a Retry that fails': {
    only: ['during a response', 'while a question is edited'],
    async run(texts) {
      if (texts.reply) await press('Stop')
      await pressAndFail('Retry')
      await press('Previous version')
    },
  },

  'an edit that fails': {
    only: ['during a response', 'while a question is edited'],
    async run(texts) {
      if (texts.reply) {
        await press('Stop')
        await press('Edit question')
      }
      await editor.fill('A better question')
      await pressAndFail('Send again')
      await expect(page.locator('.q')).toHaveText('A better question')
      await press('Previous version')
      texts.edit = undefined
    },
  },

  'a broken connection': {
    async run({ reply }) {
      const asksForTemplate = reply && request()
      for (const connection of connections) connection.destroy()
      if (!reply) return

      // This engine cannot continue a partial response, so that is generated again.
      const trial = await asksForTemplate, asksAgain = request()
      trial.refuse()
      const again = await asksAgain
      again.say('Other words')
      again.end()
      await expect(log).toContainText('Other words')
      await page.getByText('Text before the interruption').click()
    },
  },

  'signing out': {
    async run(texts) {
      await press('Sign out')
      await expect(secondTab.getByLabel('Your key'), 'the second tab is still signed in').toBeVisible()
      await signIn('ann')
      await secondTab.reload()
      await press(titleOf(texts))
    },
  },

  'a second tab': {
    async run(texts) {
      finish(texts)
      await press(titleOf(texts), secondTab)
      await expectShown(texts, secondTab)
      if (texts.question) await expect(secondTab.locator('.foot')).toContainText('first token after')
      await secondTab.getByLabel('Message', { exact: true }).fill(texts.draft += ' and more')
      await expect(message).toHaveValue(texts.draft)
      await press('New chat', secondTab)
    },
  },

  'a full storage': {
    async run(texts) {
      await fillStorage(true)
      finish(texts)
      await message.fill(texts.draft += ' and more')
      await expect(page.locator('.trouble')).toContainText('storage is full')

      await press('New chat')
      await press(titleOf(texts))
      await press('Sign out')
      await expect(page.getByRole('dialog')).toContainText('lose unsaved text')
      await page.keyboard.press('Escape')
      await expectShown(texts)

      await fillStorage(false)
      await expect(page.locator('.trouble')).toBeEmpty()
    },
  },
}

/** Both tabs change one chat before either has heard of the other's change. */
async function twoTabsAtOnce() {
  await press('New chat')
  await message.fill('Shared')
  await press('Shared', secondTab)
  await expectShown({ draft: 'Shared' }, secondTab)

  await fillStorage(true)
  await message.fill('Typed in the first tab')
  await secondTab.getByLabel('Message', { exact: true }).fill('Typed in the second tab')
  await expect.poll(() => storedTitles()).toContain('Typed in the second tab')
  await fillStorage(false)

  const both = { draft: 'Typed in the second tab\nTyped in the first tab' }
  await expectShown(both, secondTab)
  return [both]
}

const storedTitles = () => page.evaluate(async () => {
  const { listChats } = await import('./chat-store.js'), { chatOwner } = await import('./chat.js')
  return (await listChats(chatOwner())).map((entry) => entry.title)
})

/** Stores a chat in the format of 0.9.0. @returns {Promise<Texts>} */
async function aChatOfAnEarlierRelease() {
  await compute(page, async () => {
    const { chatOwner } = await import('./chat.js')
    const common = { id: 'old', owner: chatOwner(), model: 'talks', saved: 1 }
    const answer = { text: 'Old response', thoughts: '', node: 'studio', seams: [], foot: 'Stopped.' }

    const opening = indexedDB.open('ollamamax-chats', 1)
    await new Promise((resolve) => { opening.onsuccess = resolve })
    const t = opening.result.transaction(['entries', 'chats'], 'readwrite')
    t.objectStore('entries').put({ ...common, title: 'Old question', size: 200 })
    t.objectStore('chats').put({ ...common, system: '', turns: [{ question: 'Old question', pictures: [], answer }] })
    await new Promise((resolve) => { t.oncomplete = resolve })
  })
  return { question: 'Old question', response: 'Old response', draft: '' }
}

let secondTab, doing = 'signing in'
try {
  await page.goto(url)
  await signIn('ann')
  secondTab = await context.newPage()
  await secondTab.goto(url)
  const all = [await aChatOfAnEarlierRelease()]

  for (const [action, { only, run }] of Object.entries(actions)) {
    for (const moment of only ?? Object.keys(moments)) {
      doing = `${action} ${moment}`
      await press('New chat')
      const texts = await moments[moment](String(all.length))
      await run(texts)
      await expectShown(texts)
      all.push(texts)
    }
  }

  doing = 'two tabs at once'
  all.push(...await twoTabsAtOnce())

  doing = 'another user'
  await secondTab.close()
  await press('Sign out')
  await signIn('bob')
  await page.getByText('There are no chats yet.').waitFor()
  await expect(message).toHaveValue('')
  await press('Sign out')
  await signIn('ann')

  doing = 'opening every chat again'
  await expect(page.locator('#chats li'), 'a chat is missing, or is listed twice').toHaveCount(all.length)
  for (const texts of all) {
    await page.getByRole('button', { name: titleOf(texts), exact: true }).dispatchEvent('click')
    await expectShown(texts)
  }
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(doing, problems, (await page.locator('body').innerText()).slice(0, 2500))
  throw problem
} finally {
  engine.close().closeAllConnections()
  await browser.close()
  network.close()
}
