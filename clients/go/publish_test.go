package horolog

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// gitHost makes the go command find git.invalid/NAME in the repository NAME of a new directory, without a network.
func gitHost(t *testing.T) string {
	repositories := t.TempDir()
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if name == "" {
			http.NotFound(w, r)
			return
		}
		fmt.Fprintf(w, `<meta name="go-import" content="git.invalid/%s git https://git.invalid/%[1]s">`, name)
	}))
	t.Cleanup(host.Close)
	for name, value := range map[string]string{
		"HTTP_PROXY": host.URL, "HTTPS_PROXY": host.URL, "NO_PROXY": "", "no_proxy": "", "GOINSECURE": "git.invalid",
		"GIT_ALLOW_PROTOCOL": "file", "GIT_CONFIG_GLOBAL": os.DevNull, "GIT_CONFIG_COUNT": "1",
		"GIT_CONFIG_KEY_0": "url.file://" + repositories + "/.insteadOf", "GIT_CONFIG_VALUE_0": "https://git.invalid/",
		"GOMODCACHE": t.TempDir(), "GOFLAGS": "-modcacherw -buildvcs=false", "GOPRIVATE": "git.invalid",
	} {
		t.Setenv(name, value)
	}
	return repositories
}

func runIn(t *testing.T, dir string, args ...string) string {
	t.Helper()
	command := exec.CommandContext(t.Context(), args[0], args[1:]...)
	command.Dir = dir
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", args, err, output)
	}
	return strings.TrimSpace(string(output))
}

// installThroughLibrary uses the published client in a library, and that library in a program.
func installThroughLibrary(t *testing.T, repositories, module string) {
	library := userModule{t, filepath.Join(repositories, "library")}
	runIn(t, repositories, "git", "init", "library")
	library.write("go.mod", "module git.invalid/library\n")
	library.write("library.go", fmt.Sprintf(`package library
import ("context"; %q; "%[1]s/horologtest")
func Submit() (*horolog.Task, error) {
	return horologtest.NewFake().Client.Submit(context.Background(), horolog.Submission{App: "shop", ID: "17"})
}`, module))
	runIn(t, library.dir, "go", "get", module)
	runIn(t, library.dir, "git", "add", ".")
	runIn(t, library.dir, "git", "-c", "user.name=test", "-c", "user.email=", "commit", "-m", "Add the library")

	program := userModule{t, t.TempDir()}
	program.write("go.mod", "module program\n")
	program.write("main.go", `package main
import "git.invalid/library"
func main() { task, _ := library.Submit(); println(task.ID) }`)
	runIn(t, program.dir, "go", "get", "git.invalid/library")
	equal(t, runIn(t, program.dir, "go", "run", "."), "17")
	installed := runIn(t, program.dir, "go", "list", "-m", "-f", "{{.Dir}}", module)
	for _, licence := range []string{"LICENSE-APACHE", "LICENSE-MIT"} {
		equal(t, string(must[[]byte](t)(os.ReadFile(filepath.Join(installed, licence)))), string(must[[]byte](t)(os.ReadFile("../../"+licence))))
	}
}

func refusesToPublish(t *testing.T, reason string, args ...string) {
	t.Helper()
	if output, err := exec.Command("./publish", args...).CombinedOutput(); err == nil || !strings.Contains(string(output), reason) {
		t.Errorf("%s: %v\n%s", args, err, output)
	}
}

func TestGoGetFromGit(t *testing.T) {
	for _, module := range []string{"git.invalid/horolog/clients/go", "git.invalid/horolog"} {
		repositories := gitHost(t)
		runIn(t, repositories, "git", "init", "--bare", "horolog")
		runIn(t, ".", "./publish", "git", module, "v0.2.0", "https://git.invalid/horolog")
		installThroughLibrary(t, repositories, module)
		equal(t, runIn(t, filepath.Join(repositories, "horolog"), "git", "branch"), "")
	}
}

func TestGoGetFromPackage(t *testing.T) {
	const module = "packages.invalid/Team/horolog"
	repositories, packages := gitHost(t), t.TempDir()
	runIn(t, ".", "./publish", "proxy", module, "v0.2.0", packages)
	t.Setenv("GOPROXY", "file://"+packages)
	t.Setenv("GONOSUMDB", "*.invalid")
	installThroughLibrary(t, repositories, module)

	refusesToPublish(t, "exists", "proxy", module, "v0.2.0", packages)
	refusesToPublish(t, "host name", "proxy", "horolog", "v0.2.0", packages)
	refusesToPublish(t, "version must be", "proxy", module, "1.0", packages)
}
