/// A job's options for its tab.
package struct TabOptions: Sendable, Hashable {
    /// Where downloads are saved: an absolute path, writable for the browser's user. A file's name is the download's `guid`. Nil
    /// denies downloads.
    package var downloadDirectory: String?
    /// Whether to answer dialogs of scripts (alert, confirm, prompt) with "OK", and not with "Cancel". Prompts then return their
    /// default text. Dialogs on leaving a page (beforeunload) are always accepted.
    package var acceptsDialogs: Bool

    package init(downloadDirectory: String? = nil, acceptsDialogs: Bool = true) {
        self.downloadDirectory = downloadDirectory
        self.acceptsDialogs = acceptsDialogs
    }
}

/// A dialog that a script opened, and that the pool answered.
package struct TabDialog: Sendable, Hashable {
    /// `alert`, `confirm`, `prompt` or `beforeunload`.
    package var type: String
    /// The first 10,000 characters.
    package var message: String
}
