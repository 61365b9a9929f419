// The npm clients at a node that asks everybody for a key.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import Anthropic from '@anthropic-ai/sdk'
import { Ollama } from 'ollama'
import OpenAI from 'openai'
import { patience } from './patience.mjs'

const { NODE_URL: url, KEY: key } = process.env
const check = (name, run) => test(name, { timeout: patience }, run)
const messages = [{ role: 'user', content: 'Hello' }]
const text = 'A cluster is a small village'

check('ollama', async () => {
  const client = new Ollama({ host: url, headers: { Authorization: `Bearer ${key}` } })
  assert.ok((await client.chat({ model: 'sentence', messages })).message.content.includes(text))
  await assert.rejects(client.pull({ model: 'sentence' }), /operator/)
  await assert.rejects(new Ollama({ host: url }).chat({ model: 'sentence', messages }), /ollamamax key create/)
})

check('openai', async () => {
  const client = (apiKey) => new OpenAI({ baseURL: `${url}/v1`, apiKey, maxRetries: 0 })
  const chat = { model: 'sentence', messages }
  assert.ok((await client(key).chat.completions.create(chat)).choices[0].message.content.includes(text))
  await assert.rejects(client('ollama').chat.completions.create(chat), OpenAI.AuthenticationError)
})

check('anthropic', async () => {
  const client = (apiKey) => new Anthropic({ baseURL: url, apiKey, maxRetries: 0 })
  const chat = { model: 'sentence', messages, max_tokens: 100 }
  assert.ok((await client(key).messages.create(chat)).content[0].text.includes(text))
  await assert.rejects(client('ollama').messages.create(chat), Anthropic.AuthenticationError)
})
