package horolog

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// testTimeout is a generous bound for any operation in these tests.
const testTimeout = time.Minute

// runUntilEOF runs a node until stdin closes, so that nothing is left behind however the tests end.
const runUntilEOF = `dir=$(mktemp -d) && { "$@" --dir "$dir" </dev/null & cat; kill -9 $!; rm -rf "$dir"; }`

var server struct {
	sync.Once
	address string
	process *exec.Cmd
	input   io.Closer
}

// TestMain stops the shared node, if a test started it.
func TestMain(m *testing.M) {
	status := m.Run()
	if server.process != nil {
		_ = server.input.Close()
		_ = server.process.Wait()
	}
	os.Exit(status)
}

// realClient returns a client for a real node (HOROLOG_BIN) that all tests share.
func realClient(t *testing.T) *Client {
	t.Helper()
	if testing.Short() {
		t.Skip("needs a node")
	}
	server.Do(func() { startServer(t) })
	if server.address == "" {
		t.Fatal("the node did not start")
	}
	return &Client{Addresses: []string{server.address}}
}

func startServer(t *testing.T) {
	binary := os.Getenv("HOROLOG_BIN")
	if binary == "" {
		binary = filepath.Join("..", "..", "target", "debug", "horolog")
	}
	if _, err := os.Stat(binary); err != nil {
		t.Fatalf("%v; build the server, or set HOROLOG_BIN", err)
	}
	node := exec.Command("sh", "-c", runUntilEOF, "sh", binary, "serve", "--id", "1", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0")
	node.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "HOROLOG_") })
	output := must[io.Reader](t)(outputs(node))
	server.input = must[io.WriteCloser](t)(node.StdinPipe())
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	server.process = node
	address := make(chan string, 1)
	go func() {
		started := regexp.MustCompile(`takes part .*http=(\S+)`)
		lines := bufio.NewScanner(output)
		for lines.Scan() {
			if found := started.FindStringSubmatch(lines.Text()); found != nil {
				address <- "http://" + found[1]
			}
		}
		close(address)
	}()
	select {
	case server.address = <-address:
	case <-time.After(testTimeout):
	}
}

func outputs(command *exec.Cmd) (io.Reader, error) {
	output, err := command.StdoutPipe()
	command.Stderr = command.Stdout
	return output, err
}

// testContext returns a context that expires after testTimeout.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

func must[T any](t *testing.T) func(T, error) T {
	return func(value T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
