package httpproxy

import (
	"errors"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Errors of Site.Match.
var (
	ErrNoRoute = errors.New("no route matches the path")
	// ErrAmbiguous means that some applications would read the path as one of another route.
	ErrAmbiguous = errors.New("the path is ambiguous")
)

// NormalizePath returns the normal form of an escaped path (RFC 3986, 6.2.2). It decodes unreserved characters and
// resolves dot segments. It keeps everything else, because some applications need %2F or repeated slashes.
func NormalizePath(escaped string) string {
	if !strings.Contains(escaped, "%") && !strings.Contains(escaped, "/.") {
		return escaped
	}
	var segments []string
	parts := strings.Split(decodeUnreserved(escaped), "/")[1:]
	for i, part := range parts {
		if part == ".." && len(segments) > 0 {
			segments = segments[:len(segments)-1]
		}
		switch {
		case part != "." && part != "..":
			segments = append(segments, part)
		case i == len(parts)-1:
			segments = append(segments, "")
		}
	}
	return "/" + strings.Join(segments, "/")
}

func decodeUnreserved(escaped string) string {
	out := make([]byte, 0, len(escaped))
	for i := 0; i < len(escaped); i++ {
		c := escaped[i]
		if c == '%' && i+2 < len(escaped) {
			decoded, err := strconv.ParseUint(escaped[i+1:i+3], 16, 8)
			if b := byte(decoded); err == nil && (isTokenByte(b) || b == '.' || b == '~') {
				c, i = b, i+2
			}
		}
		out = append(out, c)
	}
	return string(out)
}

// isTokenByte reports whether c is in the base64url alphabet.
func isTokenByte(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_'
}

// lenientPath returns a normalized path as the most lenient applications read it. They decode all escapes, treat a
// backslash as a slash, ignore path parameters and merge slashes.
func lenientPath(normalized string) string {
	decoded, err := url.PathUnescape(normalized)
	if err != nil {
		decoded = normalized
	}
	segments := strings.Split(strings.ReplaceAll(decoded, `\`, "/"), "/")
	for i, segment := range segments {
		segments[i], _, _ = strings.Cut(segment, ";")
	}
	return path.Clean(strings.Join(segments, "/"))
}

// Match returns the route with the longest path that contains a normalized path. It rejects a path that could bypass
// a route, such as //admin or /public/..%2Fadmin.
func (s *Site) Match(normalized string) (*Route, error) {
	route := s.longest(normalized)
	switch {
	case route == nil:
		return nil, ErrNoRoute
	case (strings.ContainsAny(normalized, `%;\`) || strings.Contains(normalized, "//")) &&
		s.longest(lenientPath(normalized)) != route:
		return nil, ErrAmbiguous
	}
	return route, nil
}

func (s *Site) longest(p string) *Route {
	for i := range slices.Backward(s.Routes) {
		if rest, found := strings.CutPrefix(p, s.Routes[i].Path); found && (rest == "" || rest[0] == '/') {
			return &s.Routes[i]
		}
	}
	return nil
}

const challengePrefix = "/.well-known/acme-challenge/"

// validToken reports whether the proxy may repeat an ACME token in a response. A token has at least 128 bits.
func validToken(token string) bool {
	return len(token) >= 22 && len(token) <= 128 &&
		!slices.ContainsFunc([]byte(token), func(c byte) bool { return !isTokenByte(c) })
}

// splitHost returns the normalized name and the port of a Host header or a TLS server name.
func splitHost(host string) (name, port string) {
	name, port, _ = strings.Cut(host, ":")
	return strings.TrimSuffix(strings.ToLower(name), "."), port
}
