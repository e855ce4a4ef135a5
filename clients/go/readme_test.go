package horolog

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// readmeTestHeader makes a test file of the README's later examples, and calls those that are not tests.
const readmeTestHeader = `package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"horolog"
	"horolog/horologtest"
)

func TestEmbed(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	routes := http.NewServeMux()
	stopped := embed(ctx, routes, newWorker(new(horolog.Client)), horolog.NewSchedules("embedded"))
	for status := 0; status != http.StatusOK; time.Sleep(10 * time.Millisecond) {
		response := httptest.NewRecorder()
		routes.ServeHTTP(response, httptest.NewRequest("GET", "/ready", nil))
		status = response.Code
	}
	stop()
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
}

func TestOutbox(t *testing.T) {
	rows := 0
	tx := horolog.ExecFunc(func(context.Context, string, ...any) (int, error) { rows++; return 1, nil })
	if id, err := welcomeOnCommit(t.Context(), tx, "a@example.org"); id == "" || err != nil || rows != 1 {
		t.Fatal(id, err, rows)
	}
}
`

// userModule is an empty module that depends only on this one.
type userModule struct {
	t   *testing.T
	dir string
}

func newUserModule(t *testing.T) userModule {
	m := userModule{t, t.TempDir()}
	here := must[string](t)(filepath.Abs("."))
	m.write("go.mod", "module example\ngo 1.25\nrequire horolog v0.0.0\nreplace horolog => "+strconv.Quote(here)+"\n")
	return m
}

func (m userModule) write(name, text string) {
	m.t.Helper()
	if err := os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

func (m userModule) goTool(args ...string) (string, error) {
	command := exec.Command("go", args...)
	command.Dir = m.dir
	output, err := command.CombinedOutput()
	return string(output), err
}

func TestReadmeExamples(t *testing.T) {
	client := realClient(t)
	t.Setenv("HOROLOG_SERVER", client.Addresses[0])
	readme := string(must[[]byte](t)(os.ReadFile("README.md")))
	var examples []string
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(readme, -1) {
		examples = append(examples, block[1])
	}
	module := newUserModule(t)
	module.write("main.go", examples[0])
	module.write("main_test.go", readmeTestHeader+strings.Join(examples[1:], "\n"))
	for _, args := range [][]string{{"build", "-o", "example"}, {"test", "-timeout", testTimeout.String()}} {
		if output, err := module.goTool(args...); err != nil {
			t.Fatalf("go %s: %v\n%s", args, err, output)
		}
	}
	example := exec.Command(filepath.Join(module.dir, "example"))
	example.Stderr = os.Stderr
	output := bufio.NewReader(must[io.ReadCloser](t)(example.StdoutPipe()))
	if err := example.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = example.Process.Kill() }()
	equal(t, must[string](t)(output.ReadString('\n')), "a mail to a@example.org\n")
	if err := client.Do(testContext(t), http.MethodGet, schedulePath("shop.report"), nil, nil); err != nil {
		t.Fatal(err)
	}
	if err := example.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := example.Wait(); err != nil {
		t.Fatal(err)
	}
}
