// Takes the frames of failover.gif. mini serves the web UI and begins a response, loses its power, and another node finishes the response.
import { setTimeout as pause } from 'node:timers/promises'
import { expect, launch } from './browser.mjs'

const { LINK: link, FRAMES: frames } = process.env
const frameTime = 350 // milliseconds
const browser = await launch('--no-proxy-server')
const page = await browser.newPage({ viewport: { width: 390, height: 680 } })

const click = (name) => page.getByRole('button', { name, exact: true }).click()

/** Takes a picture at the pace of the GIF, until the response has ended. */
async function record() {
  const began = Date.now()
  let count = 0
  for (let done = false; !done; count++) {
    const next = pause(frameTime)
    done = await page.locator('.a:not(.on)').count() > 0
    await page.screenshot({ path: `${frames}/frame-${1000 + count}.png` })
    await next
  }
  console.log(`${count} frames of ${frameTime} ms show ${Date.now() - began} ms`)
}

/** Runs in the page. */
function showCaption(text) {
  const line = document.body.appendChild(document.createElement('div'))
  line.textContent = text
  line.style.cssText = 'position:fixed;inset:auto 0 0;z-index:9;padding:18px;background:#142024;color:#fff;font:bold 22px sans-serif;text-align:center'
}

async function chatThroughALoss() {
  await pause(2 * frameTime)
  await click('Send')
  await page.waitForFunction(() => document.querySelector('.a .text')?.textContent.length > 40)
  await expect(page.locator('.by b')).toHaveText('mini')

  console.log('need lose mini.')
  const lostAt = Date.now()
  await page.evaluate(showCaption, 'mini is unplugged')
  const successor = await page.locator('.seam b').textContent(), stall = Date.now() - lostAt
  await expect(page.locator('.seam b')).not.toHaveText('mini')

  await page.getByText('first token after').waitFor()
  console.log(`${successor} resumed the response after ${stall} ms`)
}

try {
  await page.goto(link)
  await click('Get my API key')
  await click('Open OllamaMax')
  await page.getByLabel('Model').selectOption('story')
  await page.waitForFunction(() => [...document.fonts].some((font) => font.status === 'loaded')) // the last file
  await page.getByLabel('Message').fill('Tell me a story.')
  await Promise.all([record(), chatThroughALoss()])
} finally {
  await browser.close()
}
