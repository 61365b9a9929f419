// Lets a phone's browser find ollamamax.local.
import dgram from 'node:dgram'

/** Resolves .local as Android does: it sends the ordinary DNS query to the mDNS group, and takes the first response. */
export function resolveByMDNS() {
  const server = dgram.createSocket('udp4').bind(53, '127.0.0.1').unref()
  server.on('message', (query, client) => {
    const asking = dgram.createSocket('udp4').unref()
    const noRecords = Buffer.from(query)
    noRecords.writeUInt16BE(0x8180, 2)
    const reply = (message) => {
      clearTimeout(limit)
      asking.close()
      server.send(message, client.port, client.address)
    }

    // A node always has the cluster's IPv4 address, however late it responds. The bytes after the name are the type A.
    const isKnown = query.includes('\x09ollamamax\x05local\x00\x00\x01')
    const limit = isKnown ? undefined : setTimeout(reply, 500, noRecords)
    asking.once('message', reply).send(query, 5353, '224.0.0.251')
  })
}
