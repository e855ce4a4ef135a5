package horolog

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Runs the README example in an empty module that depends only on this one.
func TestReadmeExample(t *testing.T) {
	address := realClient(t).Addresses[0]
	readme := string(must[[]byte](t)(os.ReadFile("README.md")))
	_, program, found := strings.Cut(readme, "```go\n")
	program, _, _ = strings.Cut(program, "```\n")
	if !found {
		t.Fatal("the README has no example")
	}
	dir, here := t.TempDir(), must[string](t)(filepath.Abs("."))
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"mod init example", "mod edit -replace horolog=" + here, "mod tidy", "build -o example"} {
		command := exec.Command("go", strings.Fields(args)...)
		command.Dir = dir
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("go %s: %v\n%s", args, err, output)
		}
	}
	example := exec.Command(filepath.Join(dir, "example"))
	example.Stderr, example.Env = os.Stderr, append(os.Environ(), "HOROLOG_SERVER="+address)
	output := bufio.NewReader(must[io.ReadCloser](t)(example.StdoutPipe()))
	if err := example.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = example.Process.Kill() }()
	equal(t, must[string](t)(output.ReadString('\n')), "a mail to a@example.org\n")
	if err := example.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := example.Wait(); err != nil {
		t.Fatal(err)
	}
}
