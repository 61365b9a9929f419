// The phone of the quick start, whose browser runs from the first evening until the next morning.
// The test writes each order to a numbered file. The phone carries it out, and prints its number and result.
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { assertAbsent, expect, launch } from './browser.mjs'
import { watch } from './checks.mjs'

const { STORY: story, OLLAMAMAX_SHOTS: shots } = process.env
const problems = []

const browser = await launch('--no-proxy-server')
const context = await browser.newContext({ viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true, reducedMotion: 'reduce' })

let page
let key
let bookmark

/** @type {(text: string) => string} */
const words = (text) => text.trim().split(/\s+/).join(' ')
const tap = (name) => page.getByRole('button', { name, exact: true }).click()
const go = (name) => page.getByRole('link', { name, exact: true }).click()
const closeTab = () => page?.close()
const openBookmark = () => openTab(bookmark)

async function openTab(url) {
  await closeTab()
  page = await context.newPage()
  watch(page, problems)
  await page.goto(url)
}

async function accept(link) {
  bookmark = new URL('.', link).href
  await openTab(link)
  await tap('Get my API key')
  key = await page.locator('#key').textContent()
  await expect(page.locator('.bookmark code')).toHaveText(bookmark, { useInnerText: true })

  await tap('Open OllamaMax')
  await go('Nodes')
  await page.getByText('Add a node').waitFor() // only admins see this
  await go('Chat')
}

/** Opens the web UI of one node. */
async function signInAt(url) {
  await openTab(url)
  const field = page.locator('input[name=key]')
  await field.or(page.getByText('Connected to')).waitFor({ state: 'attached' })
  if (!await field.isVisible()) return

  await field.fill(key)
  await tap('Sign in')
}

/** Asks the model that the chat has preselected. Returns the entry node and the node that generates, while the response streams. */
async function ask() {
  await go('Chat')
  await page.getByRole('option', { name: 'llama3.2' }).waitFor({ state: 'attached' })
  const entry = await page.getByText('Connected to').textContent()

  await page.getByLabel('Message').fill('Tell me a story.')
  await tap('Send')
  await page.getByText('small village').waitFor()
  const generator = await page.locator('.by b').first().textContent()
  return `${entry.replace('Connected to ', '')} ${generator}`
}

async function readStory() {
  const response = page.locator('.a:not(.on)')
  await response.waitFor()
  await expect(page.locator('.turn .foot')).toHaveText(/^llama3\.2: .*first token after/, { useInnerText: true })

  const text = () => response.evaluate((element) => {
    const copy = element.cloneNode(true)
    for (const aside of copy.querySelectorAll('.seam, .thoughts')) aside.remove()
    return copy.textContent
  })
  await expect.poll(async () => words(await text())).toBe(words(story))
}

async function seeFailover(unplugged) {
  await page.locator('.seam').first().waitFor({ state: 'attached' })
  await page.getByText('Connected to').filter({ hasNotText: unplugged }).waitFor({ state: 'attached' })
}

async function seeCalmOverview(detail) {
  await go('Overview')
  const verdict = page.getByRole('heading', { name: `The cluster is healthy. ${detail}` })
  await verdict.waitFor()
  await assertAbsent(page.locator('body', { has: verdict }).locator('.down, .alarm, .verdict.look'), 'got an alarm, want a calm page')
}

const orders = { accept, signInAt, openBookmark, closeTab, ask, readStory, seeFailover, seeCalmOverview }
try {
  for (let number = 1; ; number++) {
    while (!existsSync(`order-${number}`)) await pause(50)
    const [name, argument] = JSON.parse(readFileSync(`order-${number}`, 'utf8'))
    if (name === 'quit') break

    const result = await orders[name](argument)
    assert.deepEqual(problems, [])
    if (shots && name.startsWith('see')) await page.screenshot({ path: `${shots}/tour-${number}.png`, fullPage: true })
    console.log(`done ${number}: ${result ?? ''}`)
  }
} catch (error) {
  console.log(await page.locator('body').innerText({ timeout: 5000 }).catch(() => 'The page is empty.'))
  throw error
} finally {
  await browser.close()
}
