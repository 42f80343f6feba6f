/// What the pages of one lease have done besides showing documents.
package struct TabActivity: Sendable {
    /// The first ``dialogsMax`` dialogs, and the number of all.
    package internal(set) var dialogs: [TabDialog] = []
    package internal(set) var dialogCount = 0
    /// The dialogs `confirm` and `prompt` that were answered with "Cancel".
    package internal(set) var dismissedQuestions = Series<TabDialog>()
    /// The new tabs that were closed at once.
    package internal(set) var popupCount = 0
    /// The URL of the last new tab, whether or not it was closed.
    package internal(set) var popupURL: String?
    /// Each has the browser's id of its `<input type=file>`, if there is one.
    package internal(set) var fileChoosers = Series<Int?>()
    /// Each has the name that the page has suggested.
    package internal(set) var deniedDownloads = Series<String>()
    /// The download that ``BrowserTab/allowDownload(into:bytesMax:)`` has allowed, once it has begun.
    package internal(set) var download: TabDownload?

    static let dialogsMax = 100

    /// How often something has happened, and the details of the last time.
    package struct Series<Element: Sendable>: Sendable {
        package private(set) var count = 0
        package private(set) var last: Element?

        mutating func append(_ element: Element) {
            count += 1
            last = .some(element)
        }
    }
}

/// A dialog that a script opened, and that the pool answered.
package struct TabDialog: Sendable, Hashable {
    /// `alert`, `confirm`, `prompt` or `beforeunload`.
    package var type: String
    /// The first 10,000 characters.
    package var message: String
}

/// A file that the browser saves.
package struct TabDownload: Sendable, Hashable {
    package enum Phase: Sendable, Hashable { case running, complete, interrupted, tooLarge }

    /// The browser's id of the download, which is also the name of its file.
    package let id: String
    /// The name that the page has suggested. Never use it as a path.
    package let name: String
    package internal(set) var bytes: Int64 = 0
    package internal(set) var phase = Phase.running
}
