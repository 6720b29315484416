package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"
)

const (
	redisTimeout = 2 * time.Second
	// maxRedisReply is far above the length of an integer reply or an error.
	maxRedisReply = 1 << 10
)

// visits counts the request in the Redis server at $REDIS_ADDR, and replies with the count. The tutorial uses it.
func visits(w http.ResponseWriter, r *http.Request) {
	count, err := increment(os.Getenv("REDIS_ADDR"))
	if err != nil {
		http.Error(w, "failed to count the visit: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	client, _, _ := net.SplitHostPort(r.RemoteAddr) //nolint:errcheck // the server always sets ADDRESS:PORT
	fmt.Fprintf(w, "visit %s from %s, served by version %s on node %s\n", count, client, version,
		os.Getenv("SHOAL_NODE"))
}

// increment sends one command, which is too little to justify a client library in the sample image.
func increment(addr string) (count string, err error) {
	conn, err := net.DialTimeout("tcp", addr, redisTimeout)
	if err != nil {
		return "", fmt.Errorf("connect to REDIS_ADDR: %w", err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(redisTimeout)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(conn, "INCR visits\r\n"); err != nil {
		return "", err
	}
	reply, err := bufio.NewReader(io.LimitReader(conn, maxRedisReply)).ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("read the reply of Redis: %w", err)
	}
	count, ok := strings.CutPrefix(strings.TrimSpace(reply), ":")
	if !ok {
		return "", fmt.Errorf("unexpected reply from Redis: %q", count)
	}
	return count, nil
}
