package lend

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// TestMain lets the test's program be a ggml-rpc-server, which echoes what it receives.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "--device" {
		fmt.Println("error: unknown device: ?\navailable devices:\n  BLAS: OpenBLAS (0 MiB, 0 MiB free)\n  CUDA0: NVIDIA GeForce RTX 3060 (Ti) (8192 MiB, 2000 MiB free)")
		fmt.Println("  CUDA1: NVIDIA GeForce RTX 3060 (8192 MiB, 7000 MiB free)\n  CPU: AMD EPYC (24105 MiB, 24105 MiB free)")
		os.Exit(1)
	}
	if len(os.Args) >= 7 && os.Args[1] == "--host" {
		if os.Args[len(os.Args)-1] == "--cache" {
			_ = os.WriteFile(filepath.Join(os.Getenv("LLAMA_CACHE"), "layer"), nil, 0o600)
		}
		fmt.Println("Starting RPC server v8.0.0")
		l, err := net.Listen("tcp", net.JoinHostPort(os.Args[2], os.Args[4]))
		for err == nil {
			var conn net.Conn
			if conn, err = l.Accept(); err == nil {
				_, _ = io.Copy(conn, conn)
				conn.Close()
			}
		}
		os.Exit(1)
	}
	goleak.VerifyTestMain(m)
}

// owner has a lender, and can change its settings.
type owner struct {
	*Lender
	dir    string
	memory atomic.Int64
	free   atomic.Int64
	onGPUs atomic.Int64 // free bytes; 0: the GPUs have no memory of their own
	heads  atomic.Value // the id of the head node of each group
	closed atomic.Value
	stop   func()
}

// lender starts a lender "mini" of 10 GB on a mesh, for groups whose head node is "studio".
func lender(t *testing.T, m *mesh.Memory) *owner {
	t.Helper()
	l := &owner{dir: t.TempDir()}
	l.memory.Store(10e9)
	l.free.Store(20e9)
	l.heads.Store(cluster.NodeID("studio"))
	l.closed.Store("")
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	l.Lender = New(Deps{
		Log: slog.New(slog.DiscardHandler), Mesh: node(t, m, "mini"), DataDir: l.dir, Environ: os.Environ(), Program: func() string { return program },
		Memory: l.memory.Load, Free: func(context.Context) int64 { return l.free.Load() }, Room: func(bytes int64) bool { return bytes < 5e9 }, Changed: func() {},
		CheckHead: func(id cluster.NodeID, _ string) error {
			if id != l.heads.Load() {
				return cluster.Explained(cluster.ErrNotAllowed, "only the machine that leads the model may use this memory")
			}
			return nil
		},
		VRAM:   func() cluster.Memory { return cluster.Memory{Total: l.onGPUs.Load(), Free: l.onGPUs.Load()} },
		Closed: func() string { return l.closed.Load().(string) },
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	l.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		done <- nil
		if left, _ := filepath.Glob(filepath.Join(l.dir, Folder, "*.json")); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
	}
	t.Cleanup(l.stop)
	until(t, "the program's version", func() bool { lends := l.Lends(); return lends != nil && lends.Version == "8.0.0" })
	return l
}

func node(t *testing.T, m *mesh.Memory, id cluster.NodeID) *mesh.MemoryNode {
	t.Helper()
	n := m.Node(id, mesh.Deps{Admit: func(id cluster.NodeID) error {
		if id == "stranger" {
			return errors.New("not a member")
		}
		return nil
	}})
	t.Cleanup(func() { n.Close() })
	return n
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	limit := time.After(20 * time.Second)
	for !ok() {
		select {
		case <-ticker.C:
		case <-limit:
			t.Fatal("not seen: ", what)
		}
	}
}

// echo sends a text through a loan and returns what comes back.
func echo(t *testing.T, loan *Loan, text string) string {
	t.Helper()
	conn, err := net.Dial("tcp", loan.Addr)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	go func() { // the server responds while it reads
		_, _ = io.WriteString(conn, text)
		_ = conn.(*net.TCPConn).CloseWrite()
	}()
	got, _ := io.ReadAll(conn)
	return string(got)
}

func borrow(t *testing.T, m Mesh, group string, bytes int64) *Loan {
	t.Helper()
	loan, err := Borrow(t.Context(), m, "mini", group, cluster.LoanRequest{Bytes: bytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(loan.Release)
	return loan
}

func TestABorrowerReachesItsServerUntilItReleasesIt(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	loan := borrow(t, studio, "big", 4e9)
	for _, text := range []string{"x", strings.Repeat("tensor", 1e6), ""} {
		if got := echo(t, loan, text); got != text {
			t.Errorf("sent %d bytes, got %d", len(text), len(got))
		}
	}
	if lends := mini.Lends(); lends.Total != 10e9 || lends.Free != 6e9 || mini.Idle() {
		t.Errorf("%+v", lends)
	}
	loan.Release()
	until(t, "the memory is free again", func() bool { return mini.Idle() && mini.Lends().Free == 10e9 })
}

func TestOnlyTheHeadNodeOfAModelGetsMemory(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	loan := borrow(t, studio, "big", 1e9)
	for id, want := range map[cluster.NodeID]string{"closet": "only the machine that leads", "stranger": "not a member"} {
		other := node(t, m, id)
		if _, err := Borrow(t.Context(), other, "mini", "big", cluster.LoanRequest{Bytes: 1e9}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s borrows: %v", id, err)
		}
		conn, err := openStream(t.Context(), other, "mini", request{Group: "big"}) // past Borrow
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(conn, "hello")
		if got, _ := io.ReadAll(conn); len(got) > 0 {
			t.Errorf("%s reached the server, which said %q", id, got)
		}
		conn.Close()
	}
	if got := echo(t, loan, "x"); got != "x" {
		t.Errorf("the lead gets %q", got)
	}
	mini.heads.Store(cluster.NodeID("closet"))
	<-loan.Lost
	if err := loan.Err(); !errors.Is(err, cluster.ErrNotAllowed) {
		t.Errorf("a node that leads no more lost its loan: %v", err)
	}
}

func TestNobodyGetsMoreMemoryThanThereIs(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	borrow(t, studio, "big", 3e9)
	mini.free.Store(8e9)
	refused := func(bytes int64, want string) {
		t.Helper()
		if _, err := Borrow(t.Context(), studio, "mini", "second", cluster.LoanRequest{Bytes: bytes}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d bytes: %v", bytes, err)
		}
	}
	refused(8e9, "lends 9.3 GiB, of which 6.5 GiB is left, but 7.5 GiB was requested")
	refused(6e9, "has 4.7 GiB of free memory right now, but 5.6 GiB was requested")
	refused(-1, "greater than 0")
	mini.closed.Store("it is draining")
	refused(1e9, "draining")
	mini.memory.Store(0)
	refused(1e9, "it is draining")
	mini.closed.Store("")
	refused(1e9, "engine.lend")
}

func TestALenderOffersOnlyWhatItsOwnerHasLeftFree(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	mini.free.Store(3e9)
	until(t, "it offers less", func() bool { free := mini.Lends().Free; return free > 2.7e9 && free <= 3e9 })
	borrow(t, studio, "big", mini.Lends().Free)
	mini.free.Store(20e9)
	until(t, "it offers all again", func() bool { return mini.Lends().Free > 7e9 })
}

func TestAnOwnerGetsTheMemoryBack(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	loan := borrow(t, studio, "big", 3e9)
	mini.memory.Store(1)
	<-loan.Lost
	if err := loan.Err(); !strings.Contains(err.Error(), "requested 2.8 GiB") {
		t.Error(err)
	}
}

func TestWeightsStayForADayIfTheDiskHasRoom(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	kept := func(group string) bool {
		_, err := os.Stat(filepath.Join(mini.weightsFolder(group), "layer"))
		return err == nil
	}
	loan := borrow(t, studio, "team/big:70b", 1e9)
	borrow(t, studio, "huge", 6e9)
	if !kept("team/big:70b") || kept("huge") {
		t.Errorf("kept: %v, and on a disk without room: %v", kept("team/big:70b"), kept("huge"))
	}
	now := time.Now()
	for _, after := range []time.Duration{0, 100 * time.Hour, 100*time.Hour + keepWeights - time.Minute} {
		if err := mini.deleteOldWeights(now.Add(after)); err != nil || !kept("team/big:70b") {
			t.Errorf("after %v: %v", after, err)
		}
		if after > 0 {
			loan.Release()
			until(t, "the loan has ended", func() bool { return mini.Lends().Free == 4e9 })
		}
	}
	if err := mini.deleteOldWeights(now.Add(100*time.Hour + keepWeights + time.Minute)); err != nil || kept("team/big:70b") {
		t.Errorf("the weights stay for ever: %v", err)
	}
}

func TestAServerGetsNoWeightsThatWereWrittenInPart(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	file := filepath.Join(mini.weightsFolder("big"), "rpc", "85944171f73967e8") // the hash of "foobar"
	for _, content := range []string{"foobar", "foo", "", "foo\x00\x00\x00"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
		borrow(t, studio, "big", 1e9).Release()
		if _, err := os.Stat(file); (err == nil) != (content == "foobar") {
			t.Errorf("a file with %q is kept: %v", content, err == nil)
		}
	}
}

func TestAHeadNodeThatStartsAnewGetsANewServer(t *testing.T) {
	m := mesh.NewMemory()
	_, studio := lender(t, m), node(t, m, "studio")
	first := borrow(t, studio, "big", 6e9)
	stuck, err := net.Dial("tcp", first.Addr) // a server serves one connection at a time
	if err != nil {
		t.Fatal(err)
	}
	defer stuck.Close()
	second := borrow(t, studio, "big", 6e9)
	<-first.Lost
	if got := echo(t, second, "x"); got != "x" {
		t.Errorf("%q", got)
	}
}

func TestALoanEndsWithEitherMachine(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	borrow(t, studio, "big", 1e9)
	m.Kill("studio")
	until(t, "the memory of the dead lead is free", mini.Idle)
	studio = node(t, m, "studio")
	loan := borrow(t, studio, "big", 1e9)
	mini.stop()
	<-loan.Lost
	if err := loan.Err(); err == nil || !strings.Contains(err.Error(), "stopping") {
		t.Error(err)
	}
}

func TestABorrowerMayBeSilentForAsLongAsANetworkIsBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		began, ended := time.Now(), make(chan time.Duration)
		go func() { _ = readRenewals(near); ended <- time.Since(began) }()
		time.Sleep(50 * time.Second)
		_, _ = far.Write([]byte("\n\n\n"))
		if lasted := <-ended; lasted != 50*time.Second+leaseTime {
			t.Errorf("the loan ended after %v", lasted)
		}
	})
}
