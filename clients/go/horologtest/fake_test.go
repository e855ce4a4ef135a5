package horologtest_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"horolog"
	"horolog/horologtest"
)

func errorOf(_ any, err error) error { return err }

func TestFakeRecordsTheLatestUpsert(t *testing.T) {
	fake, ctx := horologtest.NewFake(), t.Context()
	equal(t, errorOf(sendMail.Upsert(ctx, fake.Client, "1", mail{To: "old"})), nil)
	equal(t, errorOf(sendMail.Debounce(ctx, fake.Client, "1", time.Minute, mail{To: "new", Draft: true})), nil)
	other := horolog.Submission{App: "shop", Target: horolog.Queue("mail", 1)}
	equal(t, errorOf(fake.Client.SubmitMany(ctx, []horolog.Submission{other, other})), nil)

	equal(t, len(fake.Submissions()), 3)
	mails := horologtest.Enqueued(t, fake, sendMail)
	equal(t, len(mails), 1)
	equal(t, mails[0].Payload, mail{To: "new"})
	equal(t, mails[0].Delay, time.Minute)
}

func TestFakeTreatsIDsLikeTheServer(t *testing.T) {
	fake, ctx := horologtest.NewFake(), t.Context()
	enqueue := func(to string) error {
		return errorOf(sendMail.Enqueue(ctx, fake.Client, mail{To: to}, horolog.WithID("1")))
	}
	equal(t, errors.Join(enqueue("a"), enqueue("a")), nil)
	equal(t, errors.Is(enqueue("b"), horolog.ErrConflict), true)
	equal(t, errors.Is(errorOf(fake.Client.Get(ctx, "shop", "2")), horolog.ErrNotFound), true)
	equal(t, errorOf(fake.Client.Cancel(ctx, "shop", "1")), nil)
	equal(t, len(fake.Submissions()), 0)
}

func TestFakeReturnsResultsAndRejectsOtherRequests(t *testing.T) {
	fake, ctx := horologtest.NewFake(), t.Context()
	equal(t, errorOf(sendMail.Enqueue(ctx, fake.Client, mail{}, horolog.WithID("1"))), nil)
	equal(t, errorOf(fake.Client.Done(ctx, "shop", "1", horolog.Outcome{Result: "sent"})), nil)
	task, err := fake.Client.Wait(ctx, "shop", "1")
	equal(t, err, nil)
	equal(t, *task.Result, "sent")
	err = errorOf(fake.Client.Change(ctx, "shop", "1", horolog.Patch{}))
	equal(t, strings.Contains(err.Error(), "does not support PATCH"), true)
}
