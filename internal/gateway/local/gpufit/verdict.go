// Package gpufit decides whether a loaded model has fitted into VRAM, and how large it really is. Everything else reads the result
// from cluster.Loaded.
//
// Ollama's /api/ps is right for most models, but it can call a spill a fit in three ways:
//
//   - Of several buffers of one kind, it counts only the last. For a model with a separate draft model, it describes only the draft.
//   - On Windows, CUDA does not count other programs, and the driver pages what does not fit.
//   - If its owner has pinned experts to the RAM, it counts only what is on the GPU.
//
// The GPU's driver can expose the first two: the GPU is full, and the load has taken less of it than the model needs. What a model needs
// is an estimate, which cost.go corrects by earlier loads. The package has no clock, lock or I/O. All sizes are in bytes. Start reading
// at judge.
package gpufit

import "github.com/ollamamax/ollamamax/internal/cluster"

const (
	// fullAfterSpill is the most VRAM that stays free if llama.cpp has moved layers to the CPU: its headroom, and room for
	// less than a layer.
	fullAfterSpill = cluster.GPUHeadroom + 768<<20
	// fullAfterPaging is the most VRAM that stays free while the driver pages. If llama.cpp sees all programs, it leaves more.
	fullAfterPaging = 512 << 20
	// estimateError is how much less than its size a load that has fitted may take.
	estimateError = 128 << 20
	// drift is how much the VRAM of other programs may seem to change during a load. A browser's does change, and the scratch memory
	// of the last runner counts as theirs.
	drift = 512 << 20
)

// Load is a loaded model.
type Load struct {
	cluster.Loaded                     // as Ollama reports it
	Key            string              // identifies its weights
	Shape          cluster.Footprint   // the zero value if no estimate applies
	Options        cluster.LoadOptions // as far as they are known
	HasExperts     bool
	// IsComplete says that the node has read both the model's files and its runner's command line.
	IsComplete bool
}

// usage is what the driver has reported after a load. The zero value says that it has reported nothing yet.
type usage struct {
	isMeasured bool
	free       int64 // on the fullest GPU that the engine has models on
	leastFree  int64 // on the fullest of all GPUs
	inUse      int64 // on all GPUs, by all programs
	// taken is the VRAM that the load has taken, with the driver's share. Unless isExact is set, it may include VRAM that others have taken.
	taken   int64
	isExact bool
}

// judge returns a loaded model with its real sizes and its verdict.
func judge(load Load, after usage, s State) cluster.Loaded {
	l := load.Loaded
	if l.Size == 0 || l.VRAM == 0 {
		return l
	}

	estimate := load.Shape.Estimate(load.Options)
	showsOnlyDraft := load.Shape.Draft == cluster.DraftModel && l.Size < estimate.Weights/2
	l.Size = realSize(load, estimate, showsOnlyDraft)
	l.VRAM = l.Size

	if load.VRAM < load.Size {
		l.Fit = cluster.Spilled
		l.Size, l.VRAM = sizesOfSpill(load, l.Size, after, s.VRAM)
		return l
	}

	takenByModel := after.taken - cluster.DriverShare
	lacking := l.Size - takenByModel
	looksPaged := after.free < fullAfterPaging
	isFull := looksPaged || (showsOnlyDraft && after.free < fullAfterSpill)

	// A GPU without llama.cpp's reserve is evidence in itself. One with it may just as well hold a model that fits narrowly.
	lacksMuch := lacking >= drift || (looksPaged && lacking >= estimateError)
	switch {
	case !showsOnlyDraft && lacksWeights(load, s.VRAM):
		// The sizes stay those of the GPU's part, which is what a larger window has to fit beside.
		l.Fit = cluster.FitUnknown
	case !after.isMeasured && (showsOnlyDraft || s.MayPage):
		l.Fit = cluster.FitUnknown
	case !after.isMeasured:
		l.Fit = cluster.Fitted
	case !isFull && showsOnlyDraft && after.fallsShortOf(l.Size):
		// Either num_gpu or LLAMA_ARG_FIT_TARGET has limited the layers, or the estimate is too high, or the model was unloaded meanwhile.
		l.Fit = cluster.FitUnknown
	case !isFull && lacksMuch && after.leastFree < fullAfterPaging:
		// A GPU that was full before the load stays full, whether or not it has paged a part of the model.
		l.Fit = cluster.FitUnknown
	case !isFull:
		l.Fit = cluster.Fitted
	case lacksMuch && takenByModel > 0:
		l.Fit = cluster.Spilled
		l.VRAM = takenByModel
		l.Paged = looksPaged
	case after.isExact && -drift < lacking && lacking < estimateError:
		l.Fit = cluster.Fitted
	default:
		l.Fit = cluster.FitUnknown
	}
	return l
}

// fallsShortOf reports whether the load has surely taken much less VRAM than so many bytes.
func (u usage) fallsShortOf(size int64) bool {
	most := u.inUse
	if u.isExact {
		most = u.taken
	}
	return size-(most-cluster.DriverShare) >= drift
}

// lacksWeights reports whether Ollama's size is clearly less than the weights. That alone is common, because a file can have parts that
// are never loaded or always stay in RAM. So the model must also have experts, or be too large for the GPUs.
func lacksWeights(load Load, vram int64) bool {
	weights := weightsOf(load)
	hasExperts := load.Shape.Read > 0 && load.Shape.Read < weights/2
	exceedsGPUs := vram > 0 && weights > vram
	return isBelowWeights(load) && (hasExperts || exceedsGPUs)
}

func isBelowWeights(load Load) bool { return load.Size < weightsOf(load)-weightsOf(load)/10 }

// weightsOf returns the weights that Ollama's size includes if all of them are on the GPU.
func weightsOf(load Load) int64 {
	return load.Shape.Estimate(load.Options).Weights - load.Shape.Projector
}

// sizesOfSpill returns the extent of a spill that Ollama has reported. size is the result of realSize, and allVRAM that of State.
func sizesOfSpill(load Load, size int64, after usage, allVRAM int64) (total, vram int64) {
	vram = int64(float64(size) * float64(load.VRAM) / float64(load.Size))
	if allVRAM > 0 {
		vram = min(vram, max(allVRAM-cluster.GPUHeadroom-cluster.DriverShare, load.VRAM))
	}

	// Only the driver knows how much of the buffers that Ollama leaves out is on the GPU.
	takenByModel := after.taken - cluster.DriverShare
	driverKnows := after.free < fullAfterSpill && takenByModel > 0
	if size != load.Size && driverKnows {
		vram = min(vram, takenByModel)
	}

	// Of what is in RAM, Ollama leaves out most experts, and adds the embeddings that are always there. If its size is near the
	// estimate, it has done neither, and is the better figure.
	estimate := load.Shape.Estimate(load.Options).GPU()
	isFarOff := max(estimate-size, size-estimate) > 2*estimateError

	// Without the model's files or its runner's options, the estimate is rough. It is still better than a size far below the weights.
	lacksExperts := load.HasExperts && isBelowWeights(load)
	isBetter := load.IsComplete || lacksExperts || lacksWeights(load, allVRAM)
	if isBetter && isFarOff && estimate > vram {
		// The estimate can be too low as well, for example without flash attention.
		withoutEmbeddings := size - load.Shape.InRAM - load.Shape.Tied
		return max(estimate, withoutEmbeddings), vram
	}
	return size, vram
}

// realSize returns Ollama's size of a model, raised towards the estimate by at most what Ollama leaves out.
func realSize(load Load, estimate cluster.Estimate, showsOnlyDraft bool) int64 {
	if showsOnlyDraft {
		return estimate.GPU()
	}

	leftOut := load.Shape.Projector
	if load.Shape.HasSeveralCaches() {
		leftOut += estimate.Cache + estimate.Compute
	}
	return min(max(estimate.GPU(), load.Size), load.Size+leftOut)
}
