package certs

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/mholt/acmez/v3/acme"
)

const (
	challengePath = "/.well-known/acme-challenge/"
	fixRedirect   = "exclude " + challengePath + " from the redirect"
	fixRecords    = "check that all A and AAAA records of the name point to this cluster"
)

// problemAdvice contains the fix for the errors of RFC 8555 that users can cause.
var problemAdvice = map[string]string{
	acme.ProblemTypeDNS:                 "create a public A or AAAA record that points to a node",
	acme.ProblemTypeCAA:                 "allow this CA in the domain's CAA records",
	acme.ProblemTypeRejectedIdentifier:  "use a name in a public domain, or the label shoal.http.tls=internal",
	acme.ProblemTypeRateLimited:         "Shoal tries again when the CA allows it",
	acme.ProblemTypeAccountDoesNotExist: "register again with `netctl http setup --accept-terms`",
	acme.ProblemTypeExternalAccountRequired: "run `netctl http setup --accept-terms` with --eab-key-id and " +
		"--eab-key-file",
}

// validationAdvice overrides problemAdvice for a failed challenge. step-ca reports every error status as a connection
// problem, and a wrong response as a rejected identifier.
var validationAdvice = map[string]string{
	acme.ProblemTypeConnection:         fixRecords + ", and that the CA can reach port 80 there",
	acme.ProblemTypeUnauthorized:       fixRecords,
	acme.ProblemTypeIncorrectResponse:  fixRecords,
	acme.ProblemTypeRejectedIdentifier: fixRecords,
}

// gatewayAdvice returns the cause and the fix for a status that a CDN or load balancer sends if it cannot use the
// cluster. It returns "" for other statuses. The statuses from 520 are Cloudflare's.
func gatewayAdvice(status int) string {
	switch status {
	case 526:
		return `Cloudflare's mode "Full (strict)" rejects the cluster until it has a valid certificate: use the mode ` +
			`"Full" until then, or ` + fixRedirect + " to HTTPS"
	case 525:
		return "Cloudflare's TLS handshake with the cluster failed: forward port 443 to the proxy, or " + fixRedirect +
			" to HTTPS"
	case 520, 521, 522, 523, 524, 530:
		return "Cloudflare cannot reach the cluster: check the origin's address, and allow ports 80 and 443 from " +
			"Cloudflare"
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return "check that the CDN or load balancer can reach the nodes. If it verifies their certificate, forward " +
			challengePath + " to port 80 without a redirect"
	}
	return ""
}

// finalStatus matches the HTTP status at the end of a problem's detail, where Let's Encrypt reports it.
var finalStatus = regexp.MustCompile(`(?:: |returned |status code )(5\d\d)$`)

// challengeAdvice returns the fix for a failed validation. Only the detail tells a CDN's error or a redirect from a
// wrong DNS record, because they have the same types.
func challengeAdvice(problem acme.Problem) string {
	if match := finalStatus.FindStringSubmatch(problem.Detail); match != nil {
		status, _ := strconv.Atoi(match[1]) // the expression matches only digits
		if advice := gatewayAdvice(status); advice != "" {
			return advice
		}
	}
	detail := strings.ToLower(problem.Detail)
	for _, sign := range []string{"from https://", "fetching https://", `get "https://`, "redirect loop",
		"too many redirects", "redirect target"} {
		if strings.Contains(detail, sign) {
			return "a server redirected the challenge: if it is your CDN or load balancer, " + fixRedirect +
				". Otherwise, " + fixRecords
		}
	}
	return cmp.Or(validationAdvice[problem.Type], problemAdvice[problem.Type])
}

// describe returns a problem with its advice, which may be empty.
func describe(problem acme.Problem, advice string) string {
	detail := cmp.Or(problem.Detail, problem.Title, strings.TrimPrefix(problem.Type, acme.ProblemTypeNamespace))
	text := fmt.Sprintf("the CA reports: %.500s", detail)
	if advice != "" {
		text += ": " + advice
	}
	return text
}

// explain returns an error's text for users. The text stays the same while the cause does, because it is stored.
func explain(err error) string {
	if failed, is := errors.AsType[challengeError](err); is {
		return describe(failed.Problem, challengeAdvice(failed.Problem))
	}
	if problem, is := errors.AsType[acme.Problem](err); is {
		return describe(problem, problemAdvice[problem.Type])
	}
	if errors.As(err, new(unreachableError)) {
		return err.Error()
	}
	if untrusted, is := errors.AsType[*tls.CertificateVerificationError](err); is {
		return fmt.Sprintf("cannot verify the ACME server: %v: pass its root with `netctl http setup --directory-ca`",
			untrusted.Err)
	}
	if failed, is := errors.AsType[*net.OpError](err); is {
		return "cannot reach the ACME server: " + networkCause(failed)
	}
	return err.Error()
}
