package checkpoint

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"sort"
)

// blockBytes is the text that one hash covers. A branch is found up to so many bytes too early.
const blockBytes = 16

// castagnoli is for a checksum that CPUs compute in hardware. A collision makes two prompts seem more alike, which is harmless.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Prompt is a request's prompt without its text. Add its parts in the order in which the model reads them.
//
// To take two prompts for more alike than they are can only waste a checkpoint, whereas the opposite destroys a cache. So a Prompt leaves
// out whatever a template might not print, or a client might send in another form next time.
type Prompt struct {
	Owner string // the id of the API key
	IsRaw bool   // no template closes its last text, so that the next prompt may go on inside it

	hashes    []uint32 // one for each block, which covers all earlier blocks too
	parts     []part
	texts     int
	responses int
	bytes     int

	hasFollowUp bool // a user's message follows a response
	taskBegins  int  // the size of all before the first response to the user's last message; 0 if there is none yet
}

// part is a run of blocks.
type part struct {
	block int // the index of its first block
	bytes int // the size of all parts before it
	text  int // its number among the texts, or noText
}

const noText = -1

// AddOpaque adds a part that is equal to another one either wholly or not at all, such as the tools.
func (p *Prompt) AddOpaque(hash uint64, bytes int) {
	p.begin(noText, bytes)
	p.addBlock(binary.BigEndian.AppendUint64(nil, hash))
}

// AddResponse adds an earlier response of the model, or another piece of the last one. All responses count as equal, because clients
// and templates drop their reasoning.
func (p *Prompt) AddResponse(bytes int) {
	p.taskBegins = cmp.Or(p.taskBegins, p.bytes)
	followsResponse := p.responses > 0 && p.parts[len(p.parts)-1].text == noText
	if followsResponse {
		p.bytes += bytes
		return
	}
	p.responses++
	p.AddOpaque(0, bytes)
}

// BeginTask says that the next texts are a message of the user.
func (p *Prompt) BeginTask() {
	p.hasFollowUp = p.responses > 0
	p.taskBegins = 0
}

// AddText adds a text of the system, the user or a tool. It must not be empty.
func (p *Prompt) AddText(text []byte) {
	p.begin(p.texts, len(text))
	p.texts++

	for ; len(text) > blockBytes; text = text[blockBytes:] {
		p.addBlock(text[:blockBytes])
	}
	p.addBlock(text)

	// A text that ends here differs from one that goes on.
	p.hashes[len(p.hashes)-1]++
}

// Bytes returns the size of the prompt.
func (p *Prompt) Bytes() int { return p.bytes }

// taskBytes returns the size of the tool calls and their results since the user's last message.
func (p *Prompt) taskBytes() int { return p.bytes - cmp.Or(p.taskBegins, p.bytes) }

func (p *Prompt) begin(text, bytes int) {
	p.parts = append(p.parts, part{block: len(p.hashes), bytes: p.bytes, text: text})
	p.bytes += bytes
}

func (p *Prompt) addBlock(block []byte) {
	var earlier uint32
	if len(p.hashes) > 0 {
		earlier = p.hashes[len(p.hashes)-1]
	}
	p.hashes = append(p.hashes, crc32.Update(earlier, castagnoli, block))
}

// Place is a position in a prompt.
type Place struct {
	Text   int // the number of the call of AddText, from 0
	Offset int // in bytes of that text; it may lie inside a character
}

// placeOf returns where a block begins, and the size of all that comes before it.
func (p *Prompt) placeOf(block int) (place Place, bytes int) {
	if block >= len(p.hashes) {
		return Place{Text: noText}, p.bytes
	}

	next := sort.Search(len(p.parts), func(i int) bool { return p.parts[i].block > block })
	in := p.parts[next-1]
	offset := (block - in.block) * blockBytes
	return Place{Text: in.text, Offset: offset}, in.bytes + offset
}

// sharedBlocks returns the number of blocks with which two prompts both begin.
func sharedBlocks(a, b []uint32) int {
	return sort.Search(min(len(a), len(b)), func(i int) bool { return a[i] != b[i] })
}
