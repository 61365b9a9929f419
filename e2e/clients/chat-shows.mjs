// What the chat shows is what the model wrote, also on a phone, and a failure looks like one.
import { compute, expect } from './browser.mjs'
import { drawMarkdown, readResponse } from './chat-drawn.mjs'
import { runTable } from './chat-table.mjs'
import { checkLooks } from './checks.mjs'

/** @typedef {import('./chat-table.mjs').Tab} Tab */

const phone = { width: 390, height: 800 }
const seeds = 60

/** @type {(tab: Tab, wanted: string[], name: string) => Promise<void>} */
const expectReadable = (tab, wanted, name) => expect.poll(async () => {
  const { text, hidden } = await tab.page.evaluate(readResponse)
  return { hidden, vanished: wanted.filter((part) => !text.includes(part)) }
}, name).toEqual({ hidden: [], vanished: [] })

await runTable({
  async 'a number that looks like a list marker'(tab) {
    await tab.page.setViewportSize(phone)
    for (const response of ['1969.', '299792458.', '1969. Apollo\n1972. Pioneer']) {
      await tab.exchange('When?', response)
      await tab.answer.locator('.text').waitFor()
      await expectReadable(tab, response.split(/\s/), response)
    }
  },

  async 'sources, named characters and Arabic lists'(tab) {
    const lists = '1. الأول\n2. الثاني\n\n> اقتباس\n\n- واحد\n\n- اثنان'
    await tab.exchange('Why?', `Caf&eacute; &copyright; in 1969[1].\n\n${lists}\n\n[1]: https://example.com/moon`)
    await expect(tab.answer.getByRole('link').last()).toHaveText('[1]: https://example.com/moon')
    await expect(tab.answer).toContainText('Café &copyright; in 1969[1].')
    for (const tag of ['ol', 'ul', 'blockquote']) await expect(tab.answer.locator(tag)).toHaveCSS('direction', 'rtl')
    await checkLooks(tab.page, 'chat-sources', 'html', { wide: 1280 })
  },

  async 'two citations in a row'(tab) {
    await tab.exchange('When?', 'In 1969[1][2], says [NASA][1].\n\n[1]: https://example.com/a\n[2]: https://example.com/b')
    await expect(tab.answer).toContainText('In 1969[1][2], says NASA.')
    await expect(tab.answer.getByRole('link', { name: '[1]', exact: true })).toHaveAttribute('href', 'https://example.com/a')
  },

  async 'every letter and digit of drawn Markdown can be read on a phone'(tab) {
    await tab.page.setViewportSize(phone)
    await tab.exchange('Anything', '$x$')
    await tab.answer.locator('math').waitFor()

    for (let seed = 1; seed <= seeds; seed++) {
      const { text, wanted } = drawMarkdown(seed)
      await compute(tab.page, async (text) => {
        const view = (await import('./markdown.js')).markdown(() => '')
        document.querySelector('.a .text').replaceWith(view.el)
        view.show(text, [], true)
        for (let i = 0; i < 2; i++) await new Promise(requestAnimationFrame) // formulas are set in the next frame
      }, text)
      await expectReadable(tab, wanted, `seed ${seed}:\n${text}`)
    }
  },

  async 'the banner about a lost connection covers no button'(tab) {
    const { page } = tab, sockets = []
    let isLost = false
    await page.routeWebSocket('**/api/v1/ws', (socket) => { if (!isLost) sockets.push(socket.connectToServer()) })
    await page.reload()
    await tab.model.selectOption('talks')
    await tab.exchange('Much', 'Line\n\n'.repeat(80))
    await tab.message.fill('My draft')

    isLost = true
    await page.route('**/api/v1/**', (route) => route.abort())
    for (const socket of sockets) await socket.close()
    await expect(page.locator('#contact')).toContainText('Connection lost')

    for (const [width, names] of [[390, ['Chat history', 'New chat']], [1280, ['New chat', 'Delete all']]]) {
      await page.setViewportSize({ width, height: 800 })
      await page.evaluate(() => scrollTo(0, 1000))
      for (const name of names) {
        await expect.poll(() => tab.button(name).evaluate((button) => {
          const { x, y, width, height } = button.getBoundingClientRect()
          return button.contains(document.elementFromPoint(x + width / 2, y + height / 2))
        }), `${name} at ${width}`).toBe(true)
      }
      if (process.env.OLLAMAMAX_SHOTS) await page.screenshot({ path: `${process.env.OLLAMAMAX_SHOTS}/chat-lost-${width}.png` })
    }
    await expect(tab.message).toHaveValue('My draft')
  },

  'a quota is explained, and does not look like a speed': Object.assign(async (tab) => {
    await tab.exchange('One', 'Yes.')

    await tab.message.fill('Two')
    await tab.message.press('Enter')
    await expect(tab.foot).toHaveText(/^You have reached the daily quota\. Try again after \w+ \d\d:\d\d, or ask an admin to raise it\.$/)
    await tab.page.reload()
    await expect(tab.foot.locator('.sign')).toBeVisible()
    await expect(tab.foot, 'the colour of an outage').toHaveCSS('color', 'rgb(179, 38, 30)')
    await checkLooks(tab.page, 'chat-quota', 'html', { wide: 1280 })
  }, { user: 'kid' }),
})
