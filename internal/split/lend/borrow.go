package lend

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Loan is memory of another node that this node uses. Release must be called.
type Loan struct {
	// Addr is the address of the server on this machine's loopback, as HOST:PORT.
	Addr string
	// Layers is the number of layers on each device of the server; nil if it has one device for all.
	Layers []int
	// Lost is closed when the loan has ended. Err says why.
	Lost <-chan struct{}

	end  context.CancelCauseFunc
	ctx  context.Context
	work sync.WaitGroup
	traffic
}

// agreementLag is how long all nodes may need to hear of a change.
const agreementLag = 3 * time.Second

// BorrowAsNewHead is Borrow with retries, because a lender may learn a moment late that this node is the group's head node.
func BorrowAsNewHead(ctx context.Context, mesh Mesh, lender cluster.NodeID, group string, asked cluster.LoanRequest) (*Loan, error) {
	l, err := Borrow(ctx, mesh, lender, group, asked)
	for began := time.Now(); errors.Is(err, cluster.ErrNotAllowed) && time.Since(began) < agreementLag; {
		periodic.Sleep(ctx, 100*time.Millisecond)
		l, err = Borrow(ctx, mesh, lender, group, asked)
	}
	return l, err
}

// Borrow has another node start a ggml-rpc-server with the requested memory, for a group (a split model) of which this node is the
// head node. It ends the group's earlier loan from that node. ctx limits only the wait for the server.
func Borrow(ctx context.Context, mesh Mesh, lender cluster.NodeID, group string, asked cluster.LoanRequest) (*Loan, error) {
	if asked.Bytes <= 0 {
		return nil, fmt.Errorf("borrow %d bytes for %s: the amount must be greater than 0", asked.Bytes, group)
	}

	const mib = 1 << 20
	r := request{Group: group, Bytes: asked.Bytes, GPUs: asked.GPUs}
	for _, size := range asked.Layers {
		r.LayerMiB = append(r.LayerMiB, uint32((size+mib-1)/mib))
	}

	// The loan lasts as long as this control stream.
	control, err := openStream(ctx, mesh, lender, r)
	if err != nil {
		return nil, err
	}

	// The first reply grants or refuses the loan. If ctx ends before it comes, closing the stream interrupts the read.
	replies := bufio.NewScanner(control)
	stop := context.AfterFunc(ctx, func() { control.Close() })
	layers, err := readReply(replies)
	if err == nil && !fitsRequest(layers, asked) {
		err = errors.New("it assigned different layers to its devices than were requested")
	}
	// An error of the stream itself says most, such as a refusal because this node is not a member.
	err = cmp.Or(replies.Err(), err)
	stoppedInTime := stop()
	if !stoppedInTime {
		return nil, fmt.Errorf("it is not responding: %w", context.Cause(ctx))
	}
	if err != nil {
		control.Close()
		return nil, err
	}

	local, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		control.Close()
		return nil, err
	}
	l := &Loan{Addr: local.Addr().String(), Layers: layers}
	l.ctx, l.end = context.WithCancelCause(context.WithoutCancel(ctx))
	l.Lost = l.ctx.Done()
	context.AfterFunc(l.ctx, func() {
		control.Close()
		local.Close()
	})

	l.work.Go(func() { l.followReplies(replies) })
	l.work.Go(func() { l.renew(control) })
	l.work.Go(func() { l.accept(mesh, lender, group, local) })
	return l, nil
}

// followReplies reads the lender's replies until one ends the loan. All others say that the server computes, which counts as work.
func (l *Loan) followReplies(replies *bufio.Scanner) {
	for {
		if _, err := readReply(replies); err != nil {
			l.end(err)
			return
		}
		l.count(0, 0)
	}
}

// fitsRequest reports whether a lender has given each layer to one of its devices, and uses at most the allowed GPUs and its CPU.
func fitsRequest(layers []int, asked cluster.LoanRequest) bool {
	// A lender whose program lists no devices reports no layers.
	if len(layers) == 0 {
		return true
	}

	left := len(asked.Layers)
	for _, n := range layers {
		if n <= 0 || n > left {
			return false
		}
		left -= n
	}
	return left == 0 && len(layers) <= asked.GPUs+1
}

// Err returns why the loan has ended, or nil while it lasts.
func (l *Loan) Err() error { return context.Cause(l.ctx) }

// Release ends the loan and its connections.
func (l *Loan) Release() {
	l.end(errReleased)
	l.work.Wait()
}

// openStream opens a stream to a lender and sends the request.
func openStream(ctx context.Context, mesh Mesh, lender cluster.NodeID, r request) (net.Conn, error) {
	line, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}

	conn, err := mesh.Dial(ctx, lender, protocol)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(append(line, '\n')); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// readReply reads a reply of the lender. The error is nil if the loan begins or continues.
func readReply(replies *bufio.Scanner) (layers []int, err error) {
	if !replies.Scan() {
		return nil, disconnected(replies.Err())
	}

	var r reply
	if err := json.Unmarshal(replies.Bytes(), &r); err != nil {
		return nil, fmt.Errorf("read the worker node's response: %w", err)
	}
	return r.Layers, r.Err()
}

// disconnected returns an error for users, who need not know the cause.
func disconnected(cause error) error {
	return cluster.Explained(cause, "the connection to the worker node was lost")
}

// renew tells the lender that this node is alive.
func (l *Loan) renew(control net.Conn) {
	periodic.Every(l.ctx, renewEvery, func() {
		if _, err := control.Write([]byte{'\n'}); err != nil {
			l.end(disconnected(err))
		}
	})
}

// accept forwards the connections of this machine to the lender's server, until the end of the loan closes the listener.
func (l *Loan) accept(mesh Mesh, lender cluster.NodeID, group string, local net.Listener) {
	for {
		conn, err := local.Accept()
		if err != nil {
			return
		}

		l.work.Go(func() {
			stream, err := openStream(l.ctx, mesh, lender, request{Group: group})
			if err != nil {
				// llama-server reports the closed connection.
				conn.Close()
				return
			}
			tunnel(l.ctx, stream, stream, countingConn{Conn: conn, traffic: &l.traffic})
		})
	}
}
