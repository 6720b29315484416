package autoscale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Bounds of a query. A result of one number has about 150 bytes.
const (
	queryTimeout = 4 * time.Second
	answerMax    = 64 << 10
)

// prometheus asks the address in the label and no other: neither a proxy of the daemon's nor where a redirect leads.
var prometheus = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// query returns the result of an instant query, which must be one number that is not below 0. The text of an error is
// stored, so it stays the same while the cause does: it has no port of the client's in it.
func query(ctx context.Context, server, text string) (float64, error) {
	target := strings.TrimRight(server, "/") + "/api/v1/query?" + url.Values{"query": {text}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return 0, err
	}
	response, err := prometheus.Do(request)
	if err != nil {
		return 0, fmt.Errorf("the leader cannot reach %s: %w", server, cause(err))
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, answerMax+1))
	switch {
	case err != nil:
		return 0, fmt.Errorf("read the response from %s: %w", server, cause(err))
	case len(body) > answerMax:
		return 0, fmt.Errorf("the response from %s is larger than %d bytes: wrap the query in sum()", server, answerMax)
	}
	var decoded queryAnswer
	if json.Unmarshal(body, &decoded) != nil || decoded.Status == "" {
		return 0, fmt.Errorf("%s returned status %d without a Prometheus response: check the URL",
			server, response.StatusCode)
	}
	return decoded.value()
}

// cause returns an error of a request without its addresses.
func cause(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}

// queryAnswer is the body of an answer of Prometheus' HTTP API.
type queryAnswer struct {
	Status, Error string
	Data          struct {
		ResultType string
		Result     json.RawMessage
	}
}

// sample is a time and a number as text.
type sample [2]any

func (a queryAnswer) value() (float64, error) {
	if a.Status != "success" {
		return 0, fmt.Errorf("the query failed: %.300s", a.Error)
	}
	var one sample
	var series []struct{ Value sample }
	switch {
	case a.Data.ResultType == "scalar" && json.Unmarshal(a.Data.Result, &one) == nil:
	case a.Data.ResultType != "vector" || json.Unmarshal(a.Data.Result, &series) != nil:
		return 0, fmt.Errorf("the query result is a %.20s instead of a single number: use a query such as sum(rate(…))",
			a.Data.ResultType)
	case len(series) == 0:
		return 0, errors.New("the query result is empty: append `or vector(0)` to the query if that means no load")
	case len(series) > 1:
		return 0, errors.New("the query result has several series: wrap the query in sum()")
	default:
		one = series[0].Value
	}
	text, _ := one[1].(string)
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(n) || math.IsInf(n, 0) || n < 0 {
		return 0, errors.New("the query result is negative or not a finite number")
	}
	return n, nil
}
