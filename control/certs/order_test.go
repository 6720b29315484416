package certs

import (
	"encoding/base64"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/certs/certstest"
)

// replaceStatus makes the CA report a status in place of others, which is a regular expression.
func (s *site) replaceStatus(others string, statuses map[certstest.Step]string) {
	field := regexp.MustCompile(`"status": "(` + others + `)"`)
	s.ca.Rewrite(func(step certstest.Step, body []byte) []byte {
		if statuses[step] == "" {
			return body
		}
		// An authorization's own status precedes the statuses of its challenges, and is never "processing".
		first := step == certstest.Authorization
		return field.ReplaceAllFunc(body, func([]byte) []byte {
			if first {
				first = false
				return []byte(`"status": "pending"`)
			}
			return []byte(`"status": "` + statuses[step] + `"`)
		})
	})
}

// repeat runs the issuer again without the delay after its failure.
func (s *site) repeat(i *Issuer) {
	s.Helper()
	for id, r := range i.retries {
		r.next = time.Time{}
		i.retries[id] = r
	}
	s.drive(i)
}

func TestFailedChallengeThatStaysOpen(t *testing.T) {
	t.Parallel()
	for _, status := range []string{"pending", "processing"} {
		t.Run(status, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.ca.After(certstest.Challenge, func() {
				s.replaceStatus("invalid|pending|processing",
					map[certstest.Step]string{certstest.GetOrder: "pending", certstest.Authorization: status})
			})
			s.foreign.Store(true)
			s.settle(time.Now())
			s.renew()
			i := s.issuer()
			i.challengeGrace, i.jobTimeout = 0, 20*time.Second
			s.drive(i)
			s.expectError("returned 404: " + fixRecords)
			s.ca.Rewrite(nil)
			s.foreign.Store(false)
			s.renew()
			s.drive(i)
			s.valid()
			s.expectCounts(2, 1)
		})
	}
}

func TestTransientErrorsKeepTheOrder(t *testing.T) {
	t.Parallel()
	for _, step := range certstest.OrderSteps {
		t.Run(string(step), func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			i := s.issuer()
			// The first attempt fails completely, and the second attempt sees one more error.
			s.ca.Fail(step, slices.Repeat([]int{http.StatusNotFound}, notFoundMax+1)...)
			for n := 0; n <= notFoundMax+1 && (s.cert() == nil || !s.cert().Served()); n++ {
				s.repeat(i)
			}
			s.valid()
			s.expectCounts(1, 1)
		})
	}
}

func TestOneNotFoundIsNotReported(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.ca.Fail(certstest.Download, http.StatusNotFound)
	s.lead()
	s.valid()
}

func TestLostOrderIsGivenUp(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settle(time.Now())
	s.edit(func(c *api.Certificate) {
		c.Order = api.Order{Directory: s.ca.Directory, URL: s.ca.Directory + "-lost"} // a 404 in plain text
	})
	i := s.issuer()
	s.drive(i)
	i.orderTimeout = 0
	s.repeat(i)
	if c := s.cert(); c.Order.URL != "" || len(c.Failures) != 1 {
		t.Errorf("the order is %q after the error %q", c.Order.URL, c.Error)
	}
}

func TestStuckOrderIsReplaced(t *testing.T) {
	t.Parallel()
	for _, requested := range []bool{true, false} {
		s := newSite(t)
		s.replaceStatus("valid", map[certstest.Step]string{certstest.GetOrder: "processing"})
		s.interrupt(certstest.Finalize)
		i := s.issuer()
		i.jobTimeout = 50 * time.Millisecond
		if !requested {
			i.orderTimeout = 0
		}
		for s.drive(i); !regexp.MustCompile(`still "processing"`).MatchString(s.cert().Error); s.repeat(i) {
			s.expectError("did not respond in time")
			i.jobTimeout *= 2 // the machine is busy
		}
		if requested {
			s.renew()
		} else {
			i.jobTimeout *= 2
			for s.cert().Order.URL != "" && i.jobTimeout < 10*time.Second {
				s.repeat(i)
				i.jobTimeout *= 2
			}
		}
		if s.cert().Order.URL != "" {
			t.Errorf("the order is kept after the error %q", s.cert().Error)
		}
	}
}

func TestEncodingsOfTheEABKey(t *testing.T) {
	t.Parallel()
	s, key := newSite(t), slices.Repeat([]byte{0xfb, 0xff}, 16) // its encodings contain all special characters
	s.settle(time.Now())
	s.must(s.ca.Store.AddExternalAccountKeyByID("id", base64.RawURLEncoding.EncodeToString(key)))
	for text, valid := range map[string]bool{
		base64.RawURLEncoding.EncodeToString(key): true, base64.URLEncoding.EncodeToString(key) + "\r\n": true,
		base64.StdEncoding.EncodeToString(key): true, base64.StdEncoding.EncodeToString(key[1:]): false,
		"key: a": false,
	} {
		_, err := SetUpAccount(s.Context(), api.ACMEAccount{}, api.HTTPSetup{Email: new("a@example.com"),
			AcceptTerms: true, Directory: &s.ca.Directory, DirectoryCA: new(string(s.ca.DirectoryCA)), EABKeyID: "id",
			EABKey: text})
		if (err == nil) != valid {
			t.Errorf("%q: got %v", text, err)
		}
	}
}
