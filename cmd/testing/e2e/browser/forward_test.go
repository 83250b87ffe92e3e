package browser

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"muster/cmd/internal/bench/scratch"
)

// notebook shows its attempt, and what returns through a WebSocket.
const notebook = `<!doctype html><h1>attempt %s</h1><p></p><script>
const socket = new WebSocket("ws://" + location.host + "/echo"), p = document.querySelector("p");
socket.onopen = () => socket.send("echoed");
socket.onmessage = event => p.textContent = event.data;
socket.onclose = () => p.textContent = "closed";
</script>`

// With NOTEBOOK, this binary is a rank that serves the notebook at that address.
func init() {
	if address := os.Getenv("NOTEBOOK"); address != "" && os.Getenv("MUSTER_ATTEMPT") != "" {
		http.Handle("/echo", websocket.Handler(func(conn *websocket.Conn) { _, _ = io.Copy(conn, conn) }))
		http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, notebook, os.Getenv("MUSTER_ATTEMPT")) })
		panic(http.ListenAndServe(address, nil))
	}
}

func TestForward(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		free, err := scratch.FreeAddresses(2)
		require.NoError(t, err)
		self, err := os.Executable()
		require.NoError(t, err)
		s.host("gpu01", 1)
		s.muster("world create lab --procs 1 --restart all --env NOTEBOOK="+free[1]+" --", self)
		ports := strings.ReplaceAll(free[0]+":"+free[1], "127.0.0.1:", "")
		_, err = s.Group.Start("forward", exec.Command(s.Muster, "forward", "lab", ports))
		require.NoError(t, err)
		p, url := &tab{t: t, ctx: s.browser}, "http://"+free[0]
		visit := func(attempt string) {
			s.await("the notebook", func() bool {
				response, err := (&http.Client{Timeout: patience}).Head(url)
				return err == nil && response.Body.Close() == nil
			})
			p.do(chromedp.Navigate(url))
			p.see("h1", attempt)
			p.see("p", "echoed")
		}
		visit("attempt 1")
		s.host("gpu02", 1)
		s.muster("drain gpu01")
		p.see("p", "closed")
		visit("attempt 2")
		require.Contains(t, s.muster("ps lab"), "gpu02")
	})
}
