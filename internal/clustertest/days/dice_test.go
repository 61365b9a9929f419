package days_test

import (
	"math"
	"math/rand/v2"
	"time"
)

type dice struct{ *rand.Rand }

// newDice returns one of a seed's independent streams of random numbers.
func newDice(seed, stream uint64) dice { return dice{rand.New(rand.NewPCG(seed, stream))} }

func pick[T any](d dice, all ...T) T { return all[d.IntN(len(all))] }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// between draws a number whose logarithm is evenly distributed.
func (d dice) between(least, most int) int {
	return int(float64(least) * math.Pow(float64(max(most, least))/float64(least), d.Float64()))
}

func (d dice) seconds(least, most int) time.Duration {
	return time.Duration(d.between(least*1000, most*1000)) * time.Millisecond
}
