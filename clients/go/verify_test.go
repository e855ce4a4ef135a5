package horolog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

const (
	secret    = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	newSecret = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	taskID    = "task_00112233445566ff_1"
)

// The first two vectors come from the Standard Webhooks reference libraries.
var vectors = []struct {
	secret, id string
	at         int64
	body       string
	signature  string
}{
	{secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, `{"test": 2432232314}`, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="},
	{secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, "", "v1,v48jdbgvh29KJz2Qc+ghw8G6vG3nAKnujWBg8oM/62A="},
	{secret, taskID, 1767225600, `{"order":20}`, "v1,wePBLRZB79+TcHDvbyShphhsVgzQ/utefGkQvwGxPRs="},
	{newSecret, taskID, 1767225600, `{"order":20}`, "v1,7Iftp7p8ksMMIJqVmovtfCrMEXpkbrGxXaQVtjg3Zlw="},
}

func signed(id string, at int64, signature string) http.Header {
	header := http.Header{}
	header.Set("webhook-id", id)
	header.Set("webhook-timestamp", fmt.Sprint(at))
	header.Set("webhook-signature", signature)
	return header
}

func verifier(t *testing.T, at int64, secrets ...string) *Verifier {
	t.Helper()
	v := must[*Verifier](t)(NewVerifier(secrets...))
	v.now = func() time.Time { return time.Unix(at, 0) }
	return v
}

func TestStandardWebhooksVectors(t *testing.T) {
	for _, vector := range vectors {
		header := signed(vector.id, vector.at, "v1,AAAA v1a,x "+vector.signature)
		// Secret rotation: both keys are configured.
		for _, secrets := range [][]string{{vector.secret}, {newSecret, secret}} {
			job := must[*Job](t)(verifier(t, vector.at+299, secrets...).Verify(header, []byte(vector.body)))
			equal(t, job.MessageID, vector.id)
			equal(t, string(job.Payload), vector.body)
		}
		for name, wrong := range map[string]func() error{
			"body": func() error {
				_, err := verifier(t, vector.at, vector.secret).Verify(header, []byte(vector.body+" "))
				return err
			},
			"time": func() error {
				_, err := verifier(t, vector.at+301, vector.secret).Verify(header, []byte(vector.body))
				return err
			},
			"future": func() error {
				_, err := verifier(t, vector.at-301, vector.secret).Verify(header, []byte(vector.body))
				return err
			},
			"secret": func() error {
				_, err := verifier(t, vector.at, "whsec_AAAA").Verify(header, []byte(vector.body))
				return err
			},
			"nothing": func() error {
				_, err := verifier(t, vector.at, vector.secret).Verify(http.Header{}, []byte(vector.body))
				return err
			},
		} {
			if err := wrong(); !errors.Is(err, ErrSignature) {
				t.Error(name, err)
			}
		}
	}
	for _, bad := range [][]string{nil, {""}, {"whsec_ä"}} {
		if _, err := NewVerifier(bad...); err == nil {
			t.Error("an invalid secret was accepted:", bad)
		}
	}
}

func TestHandlerOutcomesMapToResponses(t *testing.T) {
	vector := vectors[2]
	results := map[string]error{
		"200 3": nil, "202 ": ErrLater, "410 no such order\n": Final(errors.New("no such order")),
		"503 busy\n": RetryAfter(errors.New("busy"), 1500*time.Millisecond), "500 oops\n": errors.New("oops"),
		"503 snoozed for 1m0s\n": Snooze(time.Minute),
	}
	for want, result := range results {
		handler := verifier(t, vector.at, vector.secret).Handler(func(_ context.Context, job *Job) error {
			job.SetResult(job.Attempt)
			return result
		})
		header := signed(vector.id, vector.at, vector.signature)
		header.Set("Horolog-Attempt", "3")
		response := serve(handler, header, vector.body)
		equal(t, response, want)
		if response, _, _ := strings.Cut(serve(handler, header, "{}"), " "); response != "401" {
			t.Fatal(response)
		}
	}
}

func TestSnoozeIsMarkedInTheResponse(t *testing.T) {
	vector := vectors[2]
	for want, result := range map[string]error{"1500ms": Snooze(1500 * time.Millisecond), "": RetryAfter(errors.New("busy"), time.Second)} {
		request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(vector.body))
		request.Header = signed(vector.id, vector.at, vector.signature)
		response := httptest.NewRecorder()
		verifier(t, vector.at, vector.secret).Handler(func(context.Context, *Job) error { return result }).ServeHTTP(response, request)
		equal(t, response.Header().Get("Horolog-Snooze"), want)
	}
}

func serve(handler http.Handler, header http.Header, body string) string {
	request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
	request.Header = header.Clone()
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, request)
	return fmt.Sprint(response.Code, " ", response.Body)
}

func TestStaleFenceIsRejected(t *testing.T) {
	vector := vectors[2]
	v := verifier(t, vector.at, vector.secret)
	v.Fences = new(Fences)
	handler := v.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, JobFrom(r.Context()).Fence, string(body))
	}))
	header := signed(vector.id, vector.at, vector.signature)
	for _, step := range [][2]string{
		{"9223372036854775809", `200 9223372036854775809{"order":20}`},
		{"9223372036854775809", `200 9223372036854775809{"order":20}`},
		{"9223372036854775808", "409 a later attempt of this task has begun\n"},
	} {
		header.Set("Horolog-Fence", step[0])
		equal(t, serve(handler, header, vector.body), step[1])
	}
}

func TestFencesEvictOldest(t *testing.T) {
	var fences Fences
	for i := range maxFences + 1 {
		fences.Raise(fmt.Sprint(i), 2)
	}
	equal(t, len(fences.highest), maxFences)
	equal(t, fences.Raise("0", 1), true)
	equal(t, fences.Raise("2", 1), false)
}
