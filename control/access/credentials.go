package access

import (
	"slices"

	"shoal/control/api"
	"shoal/internal/redact"
)

// SeesCredentials reports whether the caller may read the credentials in the options of volumes and log drivers.
func (c Caller) SeesCredentials() bool { return c.Role == api.RoleAdmin }

var (
	// messageFields contain errors, which can quote options, or URLs. Nodes mask their own errors, but earlier releases
	// masked only some passwords, and their errors stay in the status of tasks.
	messageFields = []string{"Err", "Error", "Message", "StartError", "Reason", "message", "URL", "Directory"}
	// userKeyFields contain objects whose keys the user has chosen.
	userKeyFields = []string{"Labels", "Attributes", "Annotations"}
)

// MaskCredentials masks the credentials in a decoded JSON response of any route, in place. It finds them by the field
// names of Docker's API, so it also covers the responses that a manager forwards from a node of another release.
func MaskCredentials(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			MaskCredentials(element)
		}
	case map[string]any:
		if _, isVolume := value["Mountpoint"]; isVolume {
			maskVolumeOptions(value, "Driver")
			if value["ClusterVolume"] == nil {
				maskAll(value["Status"]) // the plugin defines its content
			}
		}
		for name := range value {
			maskField(value, name)
		}
	}
}

func maskField(object map[string]any, name string) {
	inner, _ := object[name].(map[string]any)
	text, isText := object[name].(string)
	switch {
	case slices.Contains(userKeyFields, name):
	case isText && slices.Contains(messageFields, name):
		object[name] = redact.Text(text, nil)
	case name == "DriverConfig":
		maskVolumeOptions(inner, "Name")
	case name == "LogDriver":
		maskOptions(inner["Options"], redact.LogOptions)
	case name == "LogConfig":
		maskOptions(inner["Config"], redact.LogOptions)
	case name == "VolumeContext", name == "PublishContext", name == "MountFlags": // CSI drivers define them
		maskAll(object[name])
	default:
		MaskCredentials(object[name])
	}
}

// maskVolumeOptions masks the field Options of an object, which names its volume driver in driverField.
func maskVolumeOptions(object map[string]any, driverField string) {
	driver, _ := object[driverField].(string)
	maskOptions(object["Options"], func(options map[string]string) map[string]string {
		return redact.VolumeOptions(driver, options)
	})
}

func maskOptions(value any, mask func(map[string]string) map[string]string) {
	object, _ := value.(map[string]any)
	options := map[string]string{}
	for name, option := range object {
		options[name], _ = option.(string)
	}
	for name, option := range mask(options) {
		object[name] = option
	}
}

// maskAll masks every string in a value. It changes objects and lists in place, and returns the result.
func maskAll(value any) any {
	switch value := value.(type) {
	case string:
		return redact.Mask
	case []any:
		for i := range value {
			value[i] = maskAll(value[i])
		}
	case map[string]any:
		for name := range value {
			value[name] = maskAll(value[name])
		}
	}
	return value
}
