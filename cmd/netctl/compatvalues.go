package main

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/mount"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// keepReleasedValues makes flags accept the values that they accepted with docker/cli 28, and reject the other values
// with the same exit code.
func keepReleasedValues(root *cobra.Command) {
	containers := []string{"run", "container run", "container create"}
	services := []string{"service create", "service update"}
	wrapCommands(root, parseWith(setMount, "mount", "mount-add"), slices.Concat(containers, services)...)
	wrapCommands(root, parseWith(setContainerNetwork, "network", "net"), containers...)
	wrapCommands(root, parseWith(setServiceNetwork, "network", "network-add"), services...)
	wrapCommands(root, parseWith(setIPv4, "ip"), append(containers, "network connect")...)
	wrapCommands(root, parseWith(setIPv6, "ip6"), append(containers, "network connect")...)
	wrapCommands(root, parseWith(setLinkLocalIP, "link-local-ip"), containers...)
	wrapCommands(root, parseWith(setLate, "link-local-ip"), "network connect")
	wrapCommands(root, parseWith(setLate, "gateway"), "network create")
	wrapCommands(root, ignoreUnusedDetachKeys, "run", "container run", "container start")
}

// setFunc parses text into the value of a flag of docker/cli.
type setFunc func(value pflag.Value, text string) error

// lateError rejects a value that docker/cli 28 left to the daemon. It is a failure of the command, and no usage error.
type lateError struct{ error }

// releasedValue is a flag with another parser.
type releasedValue struct {
	pflag.Value
	set  setFunc
	late error
}

// Set implements pflag.Value.
func (v *releasedValue) Set(text string) error {
	err := v.set(v.Value, text)
	if _, late := errors.AsType[lateError](err); late {
		v.late, err = cmp.Or(v.late, err), nil
	}
	return err
}

// parseWith returns a wrapper that parses those of the flags that a command has with set.
func parseWith(set setFunc, flags ...string) func(*cobra.Command, runFunc) runFunc {
	return func(cmd *cobra.Command, next runFunc) runFunc {
		for _, name := range flags {
			f, inner := cmd.Flags().Lookup(name), next
			if f == nil {
				continue
			}
			value := &releasedValue{Value: f.Value, set: set}
			f.Value = value
			next = func(cmd *cobra.Command, args []string) error {
				f.Value = value.Value // docker/cli asserts the type
				if value.late == nil {
					return inner(cmd, args)
				}
				failure := cli.StatusError{StatusCode: 1, Status: fmt.Sprintf("invalid --%s: %v", name, value.late)}
				if cmd.Name() == "run" { // lower exit codes belong to the container
					failure.StatusCode = usageError
				}
				return failure
			}
		}
		return next
	}
}

func setLate(value pflag.Value, text string) error {
	if err := value.Set(text); err != nil {
		return lateError{err}
	}
	return nil
}

// setIPv4 rejects an IPv6 address, which docker/cli would ignore.
func setIPv4(value pflag.Value, text string) error {
	if ip, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil && !ip.Unmap().Is4() {
		return lateError{fmt.Errorf("%s is not an IPv4 address: use --ip6", ip)}
	}
	return setLate(value, text)
}

func setIPv6(value pflag.Value, text string) error {
	if ip, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil && ip.Is4() {
		return lateError{fmt.Errorf("%s is not an IPv6 address: use --ip", ip)}
	}
	return setLate(value, text)
}

// setLinkLocalIP rejects a value that is not an IP address, which docker/cli would ignore.
func setLinkLocalIP(value pflag.Value, text string) error {
	if _, err := netip.ParseAddr(text); err != nil {
		return lateError{fmt.Errorf("%q is not an IP address", text)}
	}
	return value.Set(text)
}

// editOptions returns a list of comma-separated options with each option replaced by edit's result, or omitted if that
// is empty. Other text is returned unchanged, so that docker/cli reports it.
func editOptions(text string, edit func(option string) string) string {
	options, err := csv.NewReader(strings.NewReader(text)).Read()
	if err != nil || !strings.Contains(text, "=") {
		return text
	}
	var quoted []string
	for _, option := range options {
		if edited := edit(option); edited != "" || option == "" {
			quoted = append(quoted, `"`+strings.ReplaceAll(edited, `"`, `""`)+`"`)
		}
	}
	return strings.Join(quoted, ",")
}

// withoutInvalidAddresses removes the addresses from a value of --network that docker/cli cannot parse. It returns an
// error for them, unless they are empty.
func withoutInvalidAddresses(text string) (_ string, invalid error) {
	removed := false
	edited := editOptions(text, func(option string) string {
		key, address, found := strings.Cut(strings.ToLower(option), "=")
		key, address = strings.TrimSpace(key), strings.TrimSpace(address)
		if _, err := netip.ParseAddr(address); err == nil || !found || key != "ip" && key != "ip6" &&
			key != "link-local-ip" {
			return option
		}
		removed = true
		if address != "" || key == "link-local-ip" {
			invalid = lateError{fmt.Errorf("%s=%s is not an IP address", key, address)}
		}
		return ""
	})
	if !removed {
		return text, nil
	}
	return edited, invalid
}

func setContainerNetwork(value pflag.Value, text string) error {
	text, invalid := withoutInvalidAddresses(text)
	return cmp.Or(value.Set(text), invalid)
}

// setServiceNetwork accepts any address, because Docker's services ignore these options.
func setServiceNetwork(value pflag.Value, text string) error {
	text, _ = withoutInvalidAddresses(text)
	return value.Set(text)
}

// padding cannot be part of an argument. It hides empty values and outer whitespace from docker/cli's checks.
const padding = "\x00"

func setMount(value pflag.Value, text string) error {
	err := value.Set(editOptions(text, releasedMountOption))
	if err != nil { // release 6 ignored these options, even for another type of mount
		text = editOptions(text, func(option string) string {
			switch strings.ToLower(option) {
			case "bind-nonrecursive=false", "bind-nonrecursive=0", "bind-propagation=", "volume-subpath=",
				"volume-driver=", "volume-label=", "volume-opt=", "image-subpath=":
				return ""
			}
			return option
		})
		if value.Set(editOptions(text, releasedMountOption)) != nil {
			return errors.New(strings.ReplaceAll(err.Error(), padding, ""))
		}
	}
	mounts := value.(*opts.MountOpt).Value()
	return finishMount(&mounts[len(mounts)-1])
}

// releasedMountOption translates an option of docker/cli 28.
func releasedMountOption(option string) string {
	key, text, hasValue := strings.Cut(option, "=")
	switch name := strings.ToLower(key); name {
	case "readonly", "ro", "volume-nocopy", "bind-nonrecursive":
		enabled, err := strconv.ParseBool(text)
		switch {
		case hasValue && err != nil:
			return option
		case name != "bind-nonrecursive":
			return name + "=" + strconv.FormatBool(enabled || !hasValue)
		case enabled || !hasValue:
			return "bind-recursive=disabled"
		}
		return "bind-create-src=false" // only marks the mount as having bind options
	}
	if !hasValue {
		return option
	}
	if text == "" || strings.TrimSpace(text) != text {
		if text += padding; strings.TrimSpace(text) != text {
			text = padding + text
		}
	}
	return key + "=" + text
}

// finishMount removes the padding. Volume options always include a driver, because an update of a service would
// otherwise replace the tasks that were created with the same flags.
func finishMount(m *mount.Mount) error {
	m.Type, m.Source, m.Target = unpad(m.Type), unpad(m.Source), unpad(m.Target)
	m.Consistency = unpad(m.Consistency)
	if bind := m.BindOptions; bind != nil {
		bind.Propagation = unpad(bind.Propagation)
	}
	if image := m.ImageOptions; image != nil {
		image.Subpath = unpad(image.Subpath)
	}
	if volume := m.VolumeOptions; volume != nil {
		driver := cmp.Or(volume.DriverConfig, &mount.Driver{})
		driver.Name, driver.Options = unpad(driver.Name), unpadMap(driver.Options)
		volume.DriverConfig, volume.Subpath, volume.Labels = driver, unpad(volume.Subpath), unpadMap(volume.Labels)
	}
	if m.Type == "" || m.Target == "" {
		return errors.New("the type and the target must not be empty")
	}
	return nil
}

func unpad[T ~string](text T) T { return T(strings.Trim(string(text), padding)) }

func unpadMap(padded map[string]string) map[string]string {
	plain := map[string]string{}
	for key, value := range padded {
		if unpad(key) != "" {
			plain[unpad(key)] = unpad(value)
		}
	}
	return plain
}

// ignoreUnusedDetachKeys keeps docker/cli from validating --detach-keys for a command that does not attach.
func ignoreUnusedDetachKeys(_ *cobra.Command, next runFunc) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		enabled := func(name string) bool { return cmd.Flag(name).Value.String() == "true" }
		if cmd.Name() == "run" && enabled("detach") ||
			cmd.Name() == "start" && !enabled("attach") && !enabled("interactive") {
			if err := cmd.Flag("detach-keys").Value.Set(""); err != nil {
				return err
			}
		}
		return next(cmd, args)
	}
}
