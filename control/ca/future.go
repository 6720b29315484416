package ca

import (
	"crypto/x509"
	"strconv"
	"strings"
	"time"
)

// A certificate that was issued while a clock was ahead is not valid yet after the clock is corrected. Its owner must
// still reach a manager to renew it. crypto/tls selects the time of the verification before it sees the certificate, so
// the client announces the certificate's start as its TLS server name. The server accepts only a later time than its
// own, which cannot make an expired certificate valid.

// startPrefix is followed by a Unix time.
const startPrefix = "valid-from-"

// announceStart returns the TLS server name for a client with the certificate. It is "" once the certificate is valid.
func announceStart(now time.Time, leaf *x509.Certificate) string {
	if !now.Before(leaf.NotBefore) {
		return ""
	}
	return startPrefix + strconv.FormatInt(leaf.NotBefore.Unix(), 10)
}

// verificationTime returns the time at which the certificate of a client with the TLS server name must be valid.
func verificationTime(now time.Time, serverName string) time.Time {
	text, announced := strings.CutPrefix(serverName, startPrefix)
	// 40 bits reach far beyond the end of any certificate, and cannot overflow a time.Time.
	seconds, err := strconv.ParseUint(text, 10, 40)
	if start := time.Unix(int64(seconds), 0); announced && err == nil && start.After(now) {
		return start
	}
	return now
}
