// The owner invites a person on the page. The person chats from a phone while each machine is lost in turn.
// The script says what it needs, such as "lose mini", and the test makes a file of that name when it has done so.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, launch } from './browser.mjs'

/** @typedef {import('playwright-core').Page} Page */

const { LINK: link, MACHINES: machines, STORY: story, OLLAMAMAX_SHOTS: shots } = process.env
const browser = await launch('--no-proxy-server')
/** @type {string[]} */
const problems = []

/** @type {(page: Page, name: string) => Promise<void>} */
const click = (page, name) => page.getByRole('button', { name, exact: true }).click()
/** @type {(text: string) => string} */
const words = (text) => text.trim().split(/\s+/).join(' ')

/** @param {string} what */
async function need(what) {
  console.log(`need ${what}.`)
  while (!existsSync(what)) await pause(20)
}

/** Accepts an invitation on a device of its own. @type {(link: string, device: import('playwright-core').BrowserContextOptions) => Promise<Page>} */
async function accept(link, device) {
  const page = await browser.newPage(device)
  page.on('pageerror', (error) => problems.push(error.stack))
  await page.goto(link)
  await click(page, 'Get my API key')
  await click(page, 'Open OllamaMax')
  return page
}

/** Returns the link for the person. @returns {Promise<string>} */
async function invite() {
  const page = await accept(link, { viewport: { width: 1280, height: 900 } })
  await page.locator('#nav').getByRole('link', { name: 'Access' }).click()
  await click(page, 'Invite a user')
  await page.getByLabel('Name', { exact: true }).fill('guest')
  await click(page, 'Invite')
  const made = await page.locator('.made code').first().textContent()
  await page.close()
  return made
}

/** Asks a question, and loses one of the machines in the middle of the answer. Returns that machine. @type {(page: Page, left: string[]) => Promise<string>} */
async function chatThroughALoss(page, left) {
  const earlierTurns = machines.split(' ').length - left.length
  const turn = page.locator('.turn').nth(earlierTurns)
  await page.getByLabel('Message').fill('Tell me a story.')
  await click(page, 'Send')
  await turn.getByText('small village').waitFor()
  const server = (await page.locator('.served span').textContent()).replace('Connected to ', '')
  const writer = await turn.locator('.by b').first().textContent()
  const lost = earlierTurns === 0 ? server : [writer, server, ...left].find((name) => left.includes(name))
  await need(`lose ${lost}`)
  await expect(turn.locator('.a.on'), 'the answer had ended before the loss').toHaveCount(1)

  await turn.locator('.a:not(.on)').waitFor()
  if (shots) await page.screenshot({ path: `${shots}/show-${lost}.png`, fullPage: true })
  const text = () => turn.locator('.a').evaluate((answer) => {
    const copy = answer.cloneNode(true)
    for (const aside of copy.querySelectorAll('.seam, .thoughts')) aside.remove()
    return copy.textContent
  })
  await expect(turn.locator('.foot'), `without ${lost}`).toHaveText(/first token after/)
  const foot = await turn.locator('.foot').textContent()
  await expect.poll(async () => words(await text()), `without ${lost}: ${foot}`).toBe(words(story))
  if (lost === writer || lost === server) await turn.locator('.seam').first().waitFor()
  console.log(`${server} served the page, ${writer} wrote, ${lost} was lost: the answer is whole. ${foot}`)
  await need(`start ${lost}`)
  return lost
}

try {
  const phone = await accept(await invite(), { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true })
  await phone.getByLabel('Model').selectOption('story') // the person has landed in the chat
  for (let left = machines.split(' '); left.length > 0;) {
    const lost = await chatThroughALoss(phone, left)
    left = left.filter((name) => name !== lost)
  }
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
