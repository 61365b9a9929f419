// Runs a table of the chat's cases, each in a new browser profile. This module is also the engine behind the node.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { expect, launch } from './browser.mjs'
import { watch } from './checks.mjs'
import { patience } from './patience.mjs'

/** @typedef {import('playwright-core').Page} Page */

export const url = process.env.NODE_URL + '/ui/#/chat'
export const keys = JSON.parse(process.env.KEYS)

const engine = createServer().listen(Number(process.env.ENGINE.split(':')[1]), '127.0.0.1')
engine.keepAliveTimeout = 0 // else it may close a connection just as a request comes

/** Does something that sends a question, and returns the engine's side of the request. @param {() => Promise<unknown>} action */
async function requestOf(action) {
  const [[incoming, response]] = await Promise.all([once(engine, 'request', { signal: AbortSignal.timeout(patience) }), action()])
  const { model, messages } = await json(incoming)
  /** @type {(message: object, done: boolean) => string} */
  const record = (message, done) => JSON.stringify({ model, message: { role: 'assistant', ...message }, done }) + '\n'

  response.setHeader('Content-Type', 'application/x-ndjson')
  return {
    messages,
    say: (content, thinking) => response.write(record({ content, thinking }, false)),
    end: (content = '') => response.end(record({ content }, true)),
  }
}

/** A browser tab with the chat. */
export class Tab {
  /** @param {Page} page */
  constructor(page) {
    this.page = page
    this.message = page.getByLabel('Message', { exact: true })
    this.model = page.getByLabel('Model', { exact: true })
    this.log = page.getByRole('log')
    this.answer = page.locator('.a').last()
    this.foot = page.locator('.foot').last()
    this.toast = page.locator('#say')
    this.chats = page.locator('#chats li')
  }

  requestOf = requestOf

  /** @param {string} name */
  button(name) { return this.page.getByRole('button', { name, exact: true }).last() }

  /** @param {string} name */
  async signIn(name) {
    await this.page.goto(url)
    await this.page.getByLabel('Your key').fill(keys[name])
    await this.page.keyboard.press('Enter')
    await this.model.selectOption('talks')
  }

  /** @param {string} question */
  async ask(question) {
    await this.message.fill(question)
    return requestOf(() => this.message.press('Enter'))
  }

  /** Returns the messages that the model got. @type {(question: string, response: string) => Promise<object[]>} */
  async exchange(question, response) {
    const reply = await this.ask(question)
    reply.end(response)
    await expect(this.foot).toContainText('first token after')
    return reply.messages
  }

  /** Opens a chat in another tab. @param {string} title */
  async secondTab(title) {
    const tab = new Tab(await this.page.context().newPage())
    await tab.page.goto(url)
    await tab.button(title).click()
    await expect(tab.page.locator('#chats [aria-current]')).toContainText(title)
    return tab
  }
}

/**
 * Runs every case, also after one has failed. A case gets a tab in which ann is signed in, or the user that it names.
 * @param {Record<string, ((tab: Tab) => Promise<void>) & {user?: string}>} cases
 */
export async function runTable(cases) {
  const browser = await launch()
  for (const [name, run] of Object.entries(cases)) {
    const context = await browser.newContext({ viewport: { width: 1280, height: 800 } }), problems = []
    context.on('page', (page) => watch(page, problems))
    try {
      const tab = new Tab(await context.newPage())
      await tab.signIn(run.user ?? 'ann')
      await run(tab)
      assert.deepEqual(problems, [])
      console.log('ok:', name)
    } catch (problem) {
      console.log('FAILED:', name, problems, problem.stack)
      process.exitCode = 1
    }
    await context.close()
  }
  engine.close().closeAllConnections()
  await browser.close()
}
