package problem

const dismissLoss = "To keep the data, {advice}. If this is intended, run docker service update --label-add " +
	"shoal.confirm-loss={name} {service}."

// Problems of changes that have put data at risk without a confirmation.
var (
	DataDetached = define("data-detached", KindVolume, Error, "{service} no longer sees data that it has written",
		dismissLoss)
	StorageDetached = define("storage-detached", KindVolume, Notice,
		"{service} no longer sees what it may have saved when it stopped", dismissLoss)
	SecondWriter = define("second-writer", KindVolume, Notice, "{service} writes to the data of another service",
		dismissLoss)
	FilesKept = define("files-kept", KindVolume, Notice,
		"A deployment did not replace project files that {service} had changed",
		"The log of shoald on {node} names the files. If they are data, mount their directory with x-shoal-mount: "+
			"data. To replace them, run docker service update --force --label-add shoal.confirm-loss={name} {service}.")
)
