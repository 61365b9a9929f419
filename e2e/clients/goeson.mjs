// A user chats on a phone. During the first response, mini loses its power, although it serves the page, and another node has to finish the
// response. During the second one the phone is offline for a while, and the response has to arrive as if nothing had happened.
// The script says what it needs, such as "lose mini", and the test makes that happen.
import assert from 'node:assert/strict'
import { compute, eventually, expect, launch } from './browser.mjs'
import { watch } from './checks.mjs'

/** @typedef {import('playwright-core').Page} Page */

const { LINK: link } = process.env
const mini = 'http://10.11.43.1:11435'
const browser = await launch('--no-proxy-server')
const context = await browser.newContext({ viewport: { width: 390, height: 600 } })
/** @type {string[]} */
const problems = []
/** The origin of each chat request. @type {string[]} */
const entryNodes = []
context.on('page', (opened) => watch(opened, problems))
context.on('request', (request) => request.url().endsWith('/api/chat') && entryNodes.push(new URL(request.url()).origin))
const page = await context.newPage(), tab = await context.newPage()
const answer = page.locator('.a').last(), ended = page.getByText('first token after')

/** Runs in the page before its scripts. window.reportLateHeartbeats has the feed say that each node has been silent for 1.5 s. */
function tapFeed() {
  let socket, latest
  window.WebSocket = class extends WebSocket {
    constructor(...args) {
      super(...args)
      this.addEventListener('message', ({ data }) => {
        if (JSON.parse(data).type === 'nodes') [socket, latest] = [this, data]
      })
    }
  }

  window.reportLateHeartbeats = () => {
    const late = JSON.parse(latest)
    const lastSeen = new Date(Date.parse(late.time) - 1500)
    for (const node of late.data.nodes) Object.assign(node, { condition: 'suspect', last_seen: lastSeen })

    socket.onmessage({ data: JSON.stringify(late) })
    socket.onmessage({ data: latest })
  }
}

/** Drops Markdown's signs, which appear and vanish as a text grows. @type {(text: string) => string} */
const letters = (text) => text.replace(/[\W_]/g, '')

/** Returns the letters of the response, without the marks of a failover. @type {() => Promise<string>} */
const shown = async () => letters(await answer.evaluate((original) => {
  const copy = original.cloneNode(true)
  for (const aside of copy.querySelectorAll('.seam, .thoughts')) aside.remove()
  return copy.textContent
}))

/** Waits for the font, which is the last file that a page loads. @type {(on: Page) => Promise<unknown>} */
const preloaded = (on) => on.waitForFunction(() => [...document.fonts].some((font) => font.status === 'loaded'))

async function newChat() {
  await page.getByRole('button', { name: 'New chat' }).click()
  await expect(answer).toHaveCount(0)
}

/** Asks the question, and waits until the response has begun. @param {Page} on */
async function ask(on) {
  await on.getByLabel('Model').selectOption('story')
  await on.getByLabel('Message').fill('Tell me a story.')
  await on.keyboard.press('Enter')
  await expect(on.locator('.a .text')).toHaveText(/(\S+\s+){4}/)
}

/** The second tab has not opened the chat when mini fails. */
async function signIn() {
  await page.addInitScript(tapFeed)
  await page.goto(link)
  await page.getByRole('button', { name: 'Get my API key' }).click()
  await page.getByRole('button', { name: 'Open OllamaMax' }).click()
  await page.getByRole('link', { name: 'Chat' }).click()
  await tab.goto(mini + '/ui/#/')
  await Promise.all([page, tab].map(preloaded))
}

/** On a busy machine, a stall may have moved the page to another node. A reload brings it back. */
async function askMini() {
  await ask(page)
  while (entryNodes.at(-1) !== mini) {
    await page.reload()
    await preloaded(page)
    await newChat()
    await ask(page)
  }
}

/** Returns the letters of the finished response. */
async function loseMini() {
  await askMini()
  const at = Date.now()
  console.log('need lose mini.')

  await expect(answer.locator('.seam').last(), 'another node resumes the response').toHaveText(/^(studio|tower) resumed$/)
  console.log(`the response was resumed after ${Date.now() - at} ms`)
  await ended.waitFor()
  assert.match(entryNodes.at(-1), /^http:\/\/10\.11\.43\.[23]:11435$/)
  await expect(page.locator('.served')).toHaveText(/Connected to (studio|tower)/)
  return shown()
}

/** Plain HTTP has no clipboard API, and Copy works. */
async function copyResponse() {
  assert.equal(await compute(page, () => navigator.clipboard), undefined)
  await page.getByRole('button', { name: 'Copy', exact: true }).click()
  await page.getByLabel('Message').press('Control+V')
  await eventually(async () => assert.equal(letters(await page.getByLabel('Message').inputValue()), await shown()))
}

async function goOffline() {
  await newChat()
  await ask(page)
  await page.evaluate(() => window.reportLateHeartbeats())
  console.log('need lose phone.')
  await ended.waitFor()
  await expect(answer.locator('.seam'), 'nothing stopped, and the page says that something did').toHaveCount(0)
}

async function useOtherViews() {
  await page.goto(mini + '/ui/#/requests')
  await expect(page.locator('.reqs .finished', { hasText: 'failed over' })).toHaveCount(1)
  await tab.getByRole('link', { name: 'Chat' }).click()
  await ask(tab)
}

/** Proves that the browser enforces the policy, and that this script would have noticed a violation. */
async function violatePolicy() {
  await page.evaluate(() => fetch('data:,').catch(() => {}))
  await expect.poll(() => problems.join()).toContain('connect-src')
}

try {
  await signIn()
  const resumed = await loseMini()
  await copyResponse()
  await goOffline()
  await expect.poll(shown, 'the same question gets the same text with and without a failover').toBe(resumed)
  await useOtherViews()
  assert.deepEqual(problems, [])
  await violatePolicy()
} catch (problem) {
  console.log(problems, entryNodes, await page.locator('body').innerText())
  throw problem
} finally {
  await browser.close()
}
