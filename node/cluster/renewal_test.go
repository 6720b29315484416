package cluster

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

// leafIssuedAt returns a certificate for 90 days, which is backdated by an hour.
func leafIssuedAt(at time.Time) *x509.Certificate {
	return &x509.Certificate{Raw: []byte(at.String()), NotBefore: at.Add(-time.Hour), NotAfter: at.Add(90 * day)}
}

func TestRenewalComesBeforeTheExpiryWhateverTheClockDid(t *testing.T) {
	issued := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	leaf := leafIssuedAt(issued)
	for _, errorAtReceipt := range []time.Duration{0, time.Hour, 75 * day, 400 * day} {
		var r renewal
		r.due(issued.Add(errorAtReceipt), leaf)
		if early, late := r.due(issued.Add(44*day), leaf), r.due(issued.Add(73*day), leaf); early || !late {
			t.Errorf("clock ahead by %s: due after 44 days: %t, after 73 days: %t", errorAtReceipt, early, late)
		}
		if next := issued.Add(73 * day); r.due(next, leafIssuedAt(next)) {
			t.Errorf("clock ahead by %s: the next certificate is due immediately", errorAtReceipt)
		}
	}
}

func TestInvalidCertificateNamesTheFix(t *testing.T) {
	issued := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for age, want := range map[time.Duration]string{
		0: "", 90 * day: "", 91 * day: "swarm leave", -2 * time.Hour: "correct the clock",
		-2 * day: "issued with a wrong clock",
	} {
		err := checkValidity(issued.Add(age), leafIssuedAt(issued))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("after %s: %v, want %q", age, err, want)
		}
	}
}
