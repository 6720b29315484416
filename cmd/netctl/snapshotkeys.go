package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"filippo.io/age"

	"shoal/control/seal"
	"shoal/internal/input"
)

// maxKeyFile limits the size of a file with keys, in bytes.
const maxKeyFile = 64 << 10

// readKeyFile returns the text of a file, or of stdin if the path is "-". Errors name the flag instead of the path,
// because a user may have passed the key itself.
func readKeyFile(stdin io.Reader, flag, path string) (string, error) {
	source := stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", fmt.Errorf("%s requires a readable file, or - for standard input: %w", flag, errors.Unwrap(err))
		}
		defer f.Close()
		source = f
	}
	raw, err := io.ReadAll(io.LimitReader(source, maxKeyFile+1))
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	if len(raw) > maxKeyFile {
		return "", fmt.Errorf("%s: the file is larger than %d KiB: pass a key file", flag, maxKeyFile>>10)
	}
	return string(input.PEM(raw)), nil
}

func readUnlockKey(stdin io.Reader, path string) (string, error) {
	text, err := readKeyFile(stdin, "--unlock-key-file", path)
	if err != nil {
		return "", err
	}
	key, err := seal.ParseUnlockKey(input.Key(input.WithoutComments(text)))
	if err != nil {
		return "", errors.New("--unlock-key-file: the file must contain only the unlock key (SWMKEY-1-...)")
	}
	return seal.FormatUnlockKey(key), nil
}

func parseRecipients(values []string) (all []age.Recipient, _ error) {
	for _, value := range values {
		//nolint:staticcheck // The replacement rejects the X25519 keys that users already have.
		recipients, err := age.ParseRecipients(strings.NewReader(strings.ToLower(input.Key(value))))
		if err != nil {
			return nil, fmt.Errorf("--recipient requires a public key from age-keygen, age1...: %w", err)
		}
		all = append(all, recipients...)
	}
	return all, nil
}

// decryptSnapshot runs in the client, so that the private key never reaches the cluster.
func decryptSnapshot(snapshot, stdin io.Reader, identityFile string) (io.Reader, error) {
	text, err := readKeyFile(stdin, "--identity", identityFile)
	if err != nil {
		return nil, err
	}
	identities, err := age.ParseIdentities(strings.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("--identity requires a private key file from age-keygen: %w", err)
	}
	plain, err := age.Decrypt(snapshot, identities...)
	if errors.Is(err, age.ErrIncorrectIdentity) {
		return nil, errors.New("the snapshot is encrypted with another key: use the identity of one of its " +
			"recipients, or --unlock-key-file for an automatic snapshot")
	}
	if err != nil { // age's error would quote the content of the file
		return nil, errors.New("the snapshot is damaged or not encrypted: omit --identity unless the snapshot was " +
			"saved with --recipient")
	}
	content, err := io.ReadAll(plain) // during the upload, damage would look like a connection error
	if err != nil {
		return nil, fmt.Errorf("the snapshot is damaged: %w", err)
	}
	return strings.NewReader(string(content)), nil
}
