package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"
)

// keyBytes is the length of a gossip key (AES-256).
const keyBytes = 32

func checkKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return errors.New("no gossip key")
	}
	for i, key := range keys {
		if len(key) != keyBytes {
			return fmt.Errorf("gossip key %d has %d bytes instead of %d", i, len(key), keyBytes)
		}
	}
	return nil
}

// SetKeys replaces the gossip keys, primary first. The primary encrypts packets from now on; any of the keys decrypts
// them. To rotate, give all nodes the new key after the old one, then before it, then alone.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if err := checkKeys(keys); err != nil {
		return fmt.Errorf("set gossip keys: %w", err)
	}
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	for _, key := range keys {
		if err := g.keyring.AddKey(slices.Clone(key)); err != nil {
			return fmt.Errorf("add gossip key: %w", err)
		}
	}
	if err := g.keyring.UseKey(keys[0]); err != nil {
		return fmt.Errorf("use gossip key: %w", err)
	}
	return dropOthers(g.keyring, keys)
}

// dropOthers removes the unwanted keys. When a key in the middle is removed, the ring shifts the others in place
// while readers use them. So dropOthers first moves the unwanted keys to the end.
func dropOthers(ring *memberlist.Keyring, wanted [][]byte) error {
	isWanted := func(key []byte) bool {
		return slices.ContainsFunc(wanted, func(w []byte) bool { return bytes.Equal(w, key) })
	}
	held := slices.Clone(ring.GetKeys())
	firstOther := slices.IndexFunc(held, func(k []byte) bool { return !isWanted(k) })
	if firstOther < 0 {
		return nil
	}
	if slices.ContainsFunc(held[firstOther:], isWanted) {
		for _, key := range slices.Backward(wanted) {
			if err := ring.UseKey(key); err != nil {
				return fmt.Errorf("order gossip keys: %w", err)
			}
		}
	}
	for _, key := range slices.Backward(slices.Clone(ring.GetKeys())) {
		if isWanted(key) {
			continue
		}
		if err := ring.RemoveKey(key); err != nil {
			return fmt.Errorf("remove gossip key: %w", err)
		}
	}
	return nil
}
