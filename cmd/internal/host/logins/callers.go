package logins

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/peer"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/loginsocket"
	"muster/transport/rpcstatus"
)

// Any process of the machine can connect, so everything that a caller can use up is counted by its
// user id. Each id has at most maxConnections, and one login at a time, whose answer all its
// processes share for answerValid. So 1,000 calls of squeue in a second cost one lookup and one
// call to the leader, and an id whose lookup hangs holds up only itself.

const (
	// maxConnections bounds the open connections of one id. Clients repeat a call that is dropped.
	maxConnections = 128
	// maxStrangers bounds the ids with open connections that have not been found in the directory.
	// With user namespaces, one person has thousands of ids.
	maxStrangers = 256
	// answerValid is how long an answer is reused.
	answerValid = loginsocket.AnswerValid
	// requestTimeout and maxRequestBytes bound a request, and vouchTimeout the wait for a leader.
	requestTimeout, vouchTimeout = 5 * time.Second, 10 * time.Second
	maxRequestBytes              = 1 << 10
	// acceptPause is the wait after a failure to accept, such as a lack of descriptors.
	acceptPause = 100 * time.Millisecond
)

// callers answers the connections of the socket. Safe for concurrent use.
type callers struct {
	shared   uint32           // Config.Shared
	accounts machine.Accounts // by id
	vouch    func(context.Context, *machine.User) (*musterv1.VouchResponse, error)
	greeting func() *loginsocket.Greeting

	mu        sync.Mutex
	byID      map[uint32]*caller
	strangers int
}

// caller is a user id that has open connections, or a recent answer.
type caller struct {
	uid        uint32
	isStranger bool // it counts toward maxStrangers

	// Guarded by callers.mu.
	connections int
	idle        *time.Timer // calls dropIfIdle

	mu       sync.Mutex // held during a login
	answer   loginsocket.Answer
	answered time.Time
}

// accept serves connections until the listener is closed.
func (c *callers) accept(ctx context.Context, listener *net.UnixListener) {
	for {
		conn, err := listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(acceptPause)
			continue
		}
		_, uid, err := peer.Of(conn)
		if err != nil {
			_ = conn.Close()
			continue
		}
		c.start(ctx, conn, uid)
	}
}

// start serves a connection in the background, or drops it. It does not block.
func (c *callers) start(ctx context.Context, conn net.Conn, uid uint32) {
	one := c.admit(uid)
	if one == nil {
		_ = conn.Close()
		return
	}
	go func() {
		defer c.release(one)
		defer conn.Close()
		c.serve(ctx, conn, one)
	}()
}

// admit counts a connection. It returns nil if that would exceed a bound.
func (c *callers) admit(uid uint32) *caller {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.byID[uid]
	if one == nil {
		one = &caller{uid: uid, isStranger: c.accounts.Known(idText(uid)) == nil}
		if one.isStranger && c.strangers >= maxStrangers {
			return nil
		}
		if one.isStranger {
			c.strangers++
		}
		if c.byID == nil {
			c.byID = map[uint32]*caller{}
		}
		c.byID[uid] = one
	}
	if one.connections >= maxConnections {
		return nil
	}
	one.connections++
	return one
}

// release ends the count of a connection. A caller without any is dropped once its answer is old.
func (c *callers) release(one *caller) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one.connections--
	if one.connections > 0 {
		return
	}
	if one.idle == nil {
		one.idle = time.AfterFunc(answerValid, func() { c.dropIfIdle(one) })
	} else {
		one.idle.Reset(answerValid)
	}
}

func (c *callers) dropIfIdle(one *caller) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if one.connections > 0 || c.byID[one.uid] != one {
		return
	}
	delete(c.byID, one.uid)
	c.accounts.ForgetIfUnknown(idText(one.uid))
	if one.isStranger {
		c.strangers--
	}
}

// serve greets a caller, and answers its request if it sends one.
func (c *callers) serve(ctx context.Context, conn net.Conn, one *caller) {
	messages := json.NewEncoder(conn)
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	if messages.Encode(c.greeting()) != nil {
		return
	}
	if _, err := bufio.NewReader(io.LimitReader(conn, maxRequestBytes)).ReadSlice('\n'); err != nil {
		return
	}
	answer := c.answer(ctx, one)
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	_ = messages.Encode(answer) // the caller may have gone
}

// answer logs a caller in, or returns its recent answer. An administrator may just have removed the
// cause of a refusal, so a request that comes after one waits for the next answer.
func (c *callers) answer(ctx context.Context, one *caller) loginsocket.Answer {
	asked := time.Now()
	one.mu.Lock()
	defer one.mu.Unlock()
	if isRefusal := one.answer.Error != "" && !one.answer.Retry; isRefusal && one.answered.Before(asked) {
		time.Sleep(answerValid - time.Since(one.answered))
	}
	if time.Since(one.answered) >= answerValid {
		one.answer = c.logIn(ctx, one.uid)
		one.answered = time.Now()
	}
	answer := one.answer
	answer.Seconds = max(0, answer.Seconds-time.Since(one.answered).Seconds())
	return answer
}

// logIn looks up a user id, and asks the leader for its token.
func (c *callers) logIn(ctx context.Context, uid uint32) loginsocket.Answer {
	switch uid {
	case 0:
		return refusal("root has no Unix login; use your own account, or administer the cluster as root on a server")
	case c.shared:
		return refusal("the jobs of several people share this account; use your own, or set MUSTER_TOKEN_FILE to a file with a token")
	}
	u, err := c.accounts.Refresh(ctx, idText(uid))
	if errors.Is(err, machine.ErrNoAnswer) {
		return outage(err)
	}
	if err != nil {
		return refusal(err.Error() + "; use the account of a person")
	}
	ctx, cancel := context.WithTimeout(ctx, vouchTimeout)
	defer cancel()
	vouched, err := c.vouch(ctx, u)
	refused := client.RefusalOf(err)
	switch {
	case err == nil:
		return loginsocket.Answer{Token: vouched.GetToken(), Seconds: time.Duration(vouched.GetLifetimeNs()).Seconds()}
	case refused == nil, client.Unrecognized(err), rpcstatus.Transient(rpcstatus.Error(refused)):
		return outage(err)
	}
	return loginsocket.Answer{Error: refused.GetMessage()}
}

func refusal(why string) loginsocket.Answer {
	return loginsocket.Answer{Error: "cannot log in: " + why}
}

func outage(err error) loginsocket.Answer {
	return loginsocket.Answer{Error: fmt.Sprintf("cannot log in yet: %v", err), Retry: true}
}

func idText(uid uint32) string { return strconv.FormatUint(uint64(uid), 10) }
