package soak

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/test/framework/lab"
)

const (
	day = 24 * time.Hour
	// season is longer than the time after which a certificate is renewed, and shorter than its lifetime.
	season = 75 * day
)

// now returns the time on the hosts.
func (c *cluster) now() time.Time { return time.Now().Add(time.Duration(c.clockOffset.Load())) }

// setClocks gives all hosts the same time. The leader is first, because it issues the certificates.
func (c *cluster) setClocks(ctx context.Context) (err error) {
	hosts := c.Lab.Hosts()
	quickly, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if leader, err := c.Lab.Leader(quickly); err == nil {
		hosts = append([]lab.Host{leader}, hosts...)
	}
	for _, h := range hosts {
		err = errors.Join(err, c.Lab.SetClock(h, time.Duration(c.clockOffset.Load())))
	}
	return err
}

// jumpClock gives one host a wrong time, as a faulty hardware clock or time server does.
func (c *cluster) jumpClock(_ context.Context, h lab.Host) error {
	jump := pick(c.random, -400*day, -2*day, -30*time.Minute, 2*day, 400*day)
	fmt.Fprintf(c.Log, "      the clock jumps by %.2f days\n", float64(jump)/float64(day))
	c.imagesAged.Store(true)
	return c.Lab.SetClock(h, time.Duration(c.clockOffset.Load())+jump)
}

// passSeason moves all clocks forward, and waits until the running hosts have renewed their certificates.
func (c *cluster) passSeason(ctx context.Context, running []lab.Host) error {
	offset := time.Duration(c.clockOffset.Add(int64(season)))
	c.imagesAged.Store(true)
	if err := errors.Join(lab.CopyWithClock(c.Netctl, c.path("netctl"), offset), c.setClocks(ctx)); err != nil {
		return err
	}
	return c.awaitRenewals(ctx, running)
}

// awaitRenewals waits until the certificates of the hosts and of their sites outlast the next season.
func (c *cluster) awaitRenewals(ctx context.Context, hosts []lab.Host) error {
	return c.await(ctx, "the renewal of all certificates", func(ctx context.Context) (err error) {
		for _, h := range hosts {
			node, nodeErr := nodeCertificate(h)
			if nodeErr == nil && node.NotAfter.Before(c.now().Add(season+day)) {
				nodeErr = fmt.Errorf("the certificate of %s expires on %s", h.Name, node.NotAfter)
			}
			client := c.siteClient(h.Address)
			client.Now = func() time.Time { return c.now().Add(season + day) }
			_, siteErr := client.Get(ctx, "https://web.soak.test")
			err = errors.Join(err, nodeErr, siteErr)
		}
		return err
	})
}

func nodeCertificate(h lab.Host) (*x509.Certificate, error) {
	text, err := os.ReadFile(filepath.Join(h.State, "certificates", "identity.pem"))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			return x509.ParseCertificate(block.Bytes)
		}
	}
	return nil, errors.Join(fmt.Errorf("%s has no certificate", h.Name), err)
}

// passTime also expects a user's token to expire.
func (c *cluster) passTime(ctx context.Context) error {
	created, err := c.query(ctx, "user create --token --expiry 30d guest")
	if err != nil {
		return err
	}
	if err := c.useToken(ctx, created[0]); err != nil {
		return err
	}
	beforeJump := c.now()
	if err := errors.Join(c.passSeason(ctx, c.Lab.Hosts()), c.syncBackdatedCopies(ctx, beforeJump)); err != nil {
		return err
	}
	if err := c.useToken(ctx, created[0]); err == nil || !strings.Contains(err.Error(), "expired") {
		return errors.Join(errors.New("an expired token must be rejected with that reason"), err)
	}
	return c.run(ctx, "user rm guest")
}

// switchOff keeps one host, or all hosts, off until their certificates have expired. Managers must return on their
// own. Workers must name the cause, and then join again as the manual describes.
func (c *cluster) switchOff(ctx context.Context) error {
	off, running := c.Lab.Hosts(), []lab.Host(nil)
	if c.random.IntN(3) > 0 {
		h := c.otherHost()
		c.avoided = h.Name
		off, running = []lab.Host{h}, slices.DeleteFunc(off, func(other lab.Host) bool { return other == h })
	}
	volumes, err := c.databaseVolumes(ctx)
	for _, h := range off {
		fmt.Fprintf(c.Log, "      %s is off for %d days\n", h.Name, 2*season/day)
		err = errors.Join(err, c.cutPower(ctx, h))
	}
	beforeJump := c.now()
	if err = errors.Join(err, c.passSeason(ctx, running), c.passSeason(ctx, running)); err != nil {
		return err
	}
	for _, h := range off {
		if err := errors.Join(c.Lab.Plug(ctx, h), c.Lab.StartDaemon(ctx, h)); err != nil {
			return err
		}
	}
	for _, h := range off {
		if !h.Manager() {
			if err := c.replaceExpiredWorker(ctx, h, volumes[h.Name]); err != nil {
				return err
			}
		}
	}
	err = errors.Join(c.Lab.Ready(ctx), c.awaitRenewals(ctx, c.Lab.Hosts()), c.syncBackdatedCopies(ctx, beforeJump))
	if err != nil {
		return err
	}
	for _, h := range c.Lab.Hosts()[:lab.Managers] {
		text, err := os.ReadFile(h.LogFile())
		if err != nil || strings.Contains(string(text), "does not have the key of the CA") {
			return errors.Join(fmt.Errorf("the log of %s must not advise it to leave the cluster", h.Name), err)
		}
	}
	return nil
}

// replaceExpiredWorker joins the host as a new node, and binds the volumes on its disk to that node.
func (c *cluster) replaceExpiredWorker(ctx context.Context, h lab.Host, volumes []string) error {
	err := c.await(ctx, "a report of the expired certificate", func(ctx context.Context) error {
		text, err := c.output(ctx, h, "info --format {{.Swarm.Error}}", nil)
		if err == nil && !strings.Contains(text, "certificate expired") {
			err = fmt.Errorf("%s reports %q", h.Name, text)
		}
		return err
	})
	if err == nil {
		err = c.leaveAndJoin(ctx, h, "node rm --force ")
	}
	for _, name := range volumes {
		if err == nil {
			err = c.await(ctx, "the new binding of "+name, func(ctx context.Context) error {
				return c.run(ctx, "volume move --no-copy "+name+" "+h.Name)
			})
		}
	}
	return err
}

func (c *cluster) useToken(ctx context.Context, token string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://shoal/services", nil)
	if err != nil {
		return err
	}
	request.Header.Set("Shoal-Token", token)
	response, err := c.manager().Client().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 1<<10))
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}
