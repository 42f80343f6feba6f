/// A job's options for its tab.
package struct TabOptions: Sendable, Hashable {
    package enum Downloads: Sendable, Hashable {
        case denied
        /// Saved to this directory: an absolute path, writable for the browser's user. The file's name is the download's `guid`.
        case into(directory: String)
    }

    /// How to answer dialogs of scripts (alert, confirm, prompt). Dialogs on leaving a page (beforeunload) are always accepted.
    package enum Dialogs: Sendable, Hashable {
        /// "OK"; prompts return their default text.
        case accept
        /// "Cancel".
        case dismiss
    }

    package var downloads: Downloads
    package var dialogs: Dialogs

    package init(downloads: Downloads = .denied, dialogs: Dialogs = .accept) {
        self.downloads = downloads
        self.dialogs = dialogs
    }
}

/// A dialog that a script opened, and that the pool answered.
package struct TabDialog: Sendable, Hashable {
    /// `alert`, `confirm`, `prompt` or `beforeunload`.
    package var type: String
    /// The first 10,000 characters.
    package var message: String
}
