package window

import (
	"cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// step is the multiple of tokens to which windows are rounded.
const step = 1024

// Cost estimates the memory that a model takes, in bytes: a fixed part, and a part for each token of its window.
type Cost struct {
	Fixed, PerToken float64
	// isEstimated says that the sizes of the model's loads are estimates too, so that their slope shows nothing new.
	isEstimated bool
}

// CostOf returns the line through two estimates of a model. The options' window and batch size do not count.
func CostOf(held cluster.Model, options cluster.LoadOptions) Cost {
	shape := held.Shape()
	if shape.PerToken <= 0 {
		shape.PerToken = guessPerToken(held.Size)
	}
	bytesAt := func(tokens int) float64 {
		return float64(shape.Estimate(cluster.LoadOptions{Tokens: tokens, Slots: options.Slots, KVCacheType: options.KVCacheType}).GPU())
	}

	// The estimate is a straight line only beyond a sliding window.
	from := cluster.BoundedTokens(shape.SlidingWindow) + cluster.UsualContext
	perToken := max((bytesAt(2*from)-bytesAt(from))/float64(from), 1)
	return Cost{Fixed: bytesAt(from) - float64(from)*perToken, PerToken: perToken, isEstimated: shape.HasSeveralCaches()}
}

// guessPerToken returns the bytes of a token in the KV cache of a model whose shape is unknown.
func guessPerToken(size int64) int64 {
	const (
		// A token is assumed to take the model's size divided by this, as a dense 8B model of 5 GB takes 128 KiB for one.
		sizeDivisor   = 1 << 15
		leastPerToken = 1 << 10
		mostPerToken  = 160 << 10
	)
	return min(max(size/sizeDivisor, leastPerToken), mostPerToken)
}

// bytesFor returns the memory that the model takes with a window.
func (c Cost) bytesFor(tokens int) float64 { return c.Fixed + float64(tokens)*c.PerToken }

// tokensIn returns the largest window with which the model fits into so many bytes.
func (c Cost) tokensIn(bytes float64) int {
	tokens := max(bytes-c.Fixed, 0) / c.PerToken
	return roundDown(int(min(tokens, largestSetting)))
}

// tokensOf returns the tokens of a window that take so many bytes.
func (c Cost) tokensOf(bytes int64) int { return c.tokensIn(c.Fixed + float64(bytes)) }

// corrected returns the cost as the samples show it, which includes a quantized KV cache and the number of slots. A size or
// slope that no setting explains is ignored.
func (c Cost) corrected(samples []Sample) Cost {
	// The real cost of a token may differ from the estimate by these factors.
	const (
		leastSlope = 0.25 // with a KV cache in q4_0
		mostSlope  = 16   // with many slots
	)

	// The cost is the line through the plausible samples with the smallest and the largest window.
	var first, last Sample
	for _, s := range samples {
		largestPlausible := 2*c.Fixed + blindGrowth + mostSlope*c.PerToken*float64(s.Tokens)
		if s.Size > 0 && float64(s.Size) <= largestPlausible {
			first = cmp.Or(first, s)
			last = s
		}
	}
	if first.Size == 0 {
		return c
	}

	slope := float64(last.Size-first.Size) / float64(max(last.Tokens-first.Tokens, 1))
	if !c.isEstimated && slope >= leastSlope*c.PerToken && slope <= mostSlope*c.PerToken {
		c.PerToken = slope
	}
	c.Fixed = max(float64(first.Size)-float64(first.Tokens)*c.PerToken, 0)
	return c
}

// Largest estimates the largest window of a model that a node does not have yet, whatever the settings; 0 if that is unknown.
func Largest(t cluster.Target, held cluster.Model) int {
	room := t.Machine().ForModels()
	memory := Memory{GPU: t.Machine().Accelerated(), VRAM: room.Fast.Total, Reserve: t.Machine().VRAMReserve(), All: room.All}
	if held.Footprint == nil || memory.All.Total == 0 || memory.HasUnknownVRAM() {
		return 0
	}

	f := Facts{
		Setting: largestSetting,
		Trained: held.Footprint.Context,
		Default: min(cluster.UsualContext, held.Footprint.Context),
		Cost:    CostOf(held, cluster.LoadOptions{Slots: t.Slots.Total}),
		Memory:  memory,
	}
	return f.bounds().advertised
}
