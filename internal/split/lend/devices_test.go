package lend

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// layersOf returns a request for layers of 1 GiB.
func layersOf(n, gpus int) cluster.LoanRequest {
	return cluster.LoanRequest{Bytes: int64(n)<<30 + 200e6, Layers: slices.Repeat([]int64{1 << 30}, n), GPUs: gpus}
}

func TestALoanFillsTheGPUsAndThenTheCPU(t *testing.T) {
	const (
		small   = "  CUDA0: NVIDIA GeForce RTX 3060 (12288 MiB, 11264 MiB free)\r\n"
		large   = "  CUDA1: NVIDIA GeForce RTX 4090 (24564 MiB, 23552 MiB free)\r\n"
		again   = "  Vulkan0: NVIDIA GeForce RTX 4090 (24564 MiB, 23552 MiB free)\n"
		builtIn = "  Vulkan1: AMD Radeon Graphics (RADV RAPHAEL_MENDOCINO) (32768 MiB, 32768 MiB free)\n"
		mac     = "  MTL0: Apple M4 (10922 MiB, 10921 MiB free)\n  BLAS: Accelerate (0 MiB, 0 MiB free)\n"
	)
	for _, tc := range []struct {
		name, list   string
		layers, gpus int // without GPUs, the request has no layers
		want         string
	}{
		{"one card is enough", small + large, 20, 3, "CUDA1:20"},
		{"two cards", small + large, 30, 3, "CUDA1:22 CUDA0:8"},
		{"more than the cards", small + large, 40, 3, "CUDA1:22 CUDA0:10 CPU:8"},
		{"the lead can use one card", small + large, 30, 1, "CUDA1:22 CPU:8"},
		{"a card that two libraries list", large + again, 30, 3, "CUDA1:22 CPU:8"},
		{"built-in graphics beside a card", again + builtIn, 30, 3, "Vulkan0:22 CPU:8"},
		{"a Mac", mac, 10, 3, "MTL0:9 CPU:1"},
		{"no card", "", 10, 3, "CPU:10"},
		{"no layers, and one card is enough", small + large, 20, 0, "CUDA1:0"},
		{"no layers, and one card is too small", small + large, 30, 0, "CPU:0"},
	} {
		r := request{Bytes: layersOf(tc.layers, 0).Bytes, GPUs: tc.gpus}
		if tc.gpus > 0 {
			r.LayerMiB = slices.Repeat([]uint32{1024}, tc.layers)
		}
		var got []string
		var bytes int64
		for _, s := range (devices{gpus: usableGPUs(tc.list), hasCPU: true}).divide(r) {
			got, bytes = append(got, fmt.Sprintf("%s:%d", s.device, s.layers)), bytes+s.bytes
		}
		if strings.Join(got, " ") != tc.want || bytes != r.Bytes {
			t.Errorf("%s: %v with %d bytes, want %s", tc.name, got, bytes, tc.want)
		}
	}
}

func TestTheMemoryOfGPUsIsLentOnce(t *testing.T) {
	t.Parallel()
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	mini.free.Store(2e9)
	mini.onGPUs.Store(9000 << 20)
	until(t, "it offers its cards, too", func() bool { free := mini.Lends().Free; return free > 6e9 && free < 10e9 })
	mini.memory.Store(20e9)
	loan, err := Borrow(t.Context(), studio, "mini", "big", layersOf(6, 3))
	if err != nil {
		t.Fatal(err)
	}
	defer loan.Release()
	if lends := mini.Lends(); !slices.Equal(loan.Layers, []int{5, 1}) || lends.GPUs != 2 {
		t.Errorf("layers %v, and it lends %+v", loan.Layers, lends)
	}
	// The GPU still lists this memory as free.
	if _, err := Borrow(t.Context(), studio, "mini", "second", layersOf(4, 3)); err == nil || !strings.Contains(err.Error(), "of free memory") {
		t.Errorf("a second loan: %v", err)
	}
	mini.memory.Store(1e9) // more than the server has in RAM
	<-loan.Lost
}

func TestTheLibrariesOfAGPUDoNotEndALoan(t *testing.T) {
	if l := (loan{bytes: 4e9, onGPUs: 4e9, resident: 1.2e9}); l.used() > l.bytes {
		t.Errorf("it uses %d bytes", l.used())
	}
}

func TestABorrowerTakesALenderWithoutDevicesButNoWrongLayers(t *testing.T) {
	for said, ok := range map[string]bool{
		`{}`: true, `{"layers":[3,1]}`: true, `{"layers":[3]}`: false, `{"layers":[5,-1]}`: false, `{"layers":[1,1,1,1]}`: false,
	} {
		m := mesh.NewMemory()
		streams, err := node(t, m, "mini").Listen(protocol)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			if conn, err := streams.Accept(); err == nil {
				defer conn.Close()
				_, _ = bufio.NewReader(conn).ReadSlice('\n')
				fmt.Fprintln(conn, said)
				_, _ = io.Copy(io.Discard, conn)
			}
		}()
		loan, err := Borrow(t.Context(), node(t, m, "studio"), "mini", "big", layersOf(4, 2))
		if (err == nil) != ok {
			t.Errorf("%s: %v", said, err)
		}
		if err == nil {
			loan.Release()
		}
	}
}

func TestOnlyAPatchedLlamaServerThatCanBorrowReadsOllamasFiles(t *testing.T) {
	for _, tc := range []struct {
		library, llama string
		want           bool
	}{
		{"libggml-rpc.so", "getenv OLLAMA_LLAMA_CPP_COMPAT", true},
		{"libggml-cpu.so", "getenv OLLAMA_LLAMA_CPP_COMPAT", false},
		{"libggml-rpc.so", "plain", false},
	} {
		dir := t.TempDir()
		for name, text := range map[string]string{"ollama" + testenv.Exe: "", "llama-server" + testenv.Exe: "", tc.library: "", "libllama.so.0": tc.llama} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if got := CanHeadWithPatches(filepath.Join(dir, "ollama")); got != tc.want {
			t.Errorf("%+v: %v", tc, got)
		}
	}
}
