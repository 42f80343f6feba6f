import Glibc
import ProcessRunner
import RootedFiles

/// The files that one job exchanges with its browser, which can run as another user and never sees a root.
///
/// ```
/// files-Ab3dEf/        0711, owned by the worker, so the browser cannot change it
///     ├── downloads/   0700, owned by the browser's user
///     └── Xy12zW/      0711, owned by the worker: one for each upload, because two files can have the same name
/// ```
///
/// It is beside the profiles, so the next pool deletes it if the worker is killed.
package struct ExchangeDirectory: Sendable {
    let path: String
    private let owner: Account?
    private let threads: FileThreads

    private static let subject = "a file in browser.profile_parent"
    private static let pieceBytes = 1 << 20

    var downloads: String { "\(path)/downloads" }

    /// - Parameter owner: the user that browsers run as; nil for ours.
    init(in parent: String, owner: Account?, threads: FileThreads) throws(FileError) {
        (self.owner, self.threads) = (owner, threads)
        path = try Self.makeDirectory("\(parent)/files-")
        guard mkdir(downloads, 0o700) == 0 else { throw FileError(errno: errno, Self.subject) }
        if let owner, lchown(downloads, owner.userID, owner.groupID) != 0 {
            throw FileError(errno: errno, Self.subject)
        }
    }

    /// Other users can open a file in it by its name, but cannot list it.
    private static func makeDirectory(_ beginning: String) throws(FileError) -> String {
        var template = Array("\(beginning)XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil, chmod(template, 0o711) == 0 else { throw FileError(errno: errno, subject) }
        return String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// Creates a file that the browser can read.
    ///
    /// - Parameters:
    ///   - name: without a slash. Pages see it.
    ///   - fill: gets a function that appends bytes to the file.
    /// - Returns: its absolute path.
    package func addUpload(
        named name: String, _ fill: (@escaping @Sendable ([UInt8]) async throws -> Void) async throws -> Void
    ) async throws -> String {
        let (file, descriptor) = try await threads.run { [path, owner] () -> (String, Int32) in
            let file = "\(try Self.makeDirectory("\(path)/"))/\(name)"
            let descriptor = open(file, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o400)
            guard descriptor >= 0 else { throw FileError(errno: errno, Self.subject) }
            if let owner, fchown(descriptor, owner.userID, owner.groupID) != 0 {
                defer { close(descriptor) }
                throw FileError(errno: errno, Self.subject)
            }
            return (file, descriptor)
        }
        defer { close(descriptor) }
        try await fill { [threads] piece in try await threads.run { try Self.write(piece, to: descriptor) } }
        return file
    }

    private static func write(_ piece: [UInt8], to descriptor: Int32) throws(FileError) {
        var rest = piece[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
            if count < 0 && errno == EINTR { continue }
            guard count > 0 else { throw FileError(errno: errno, subject) }
            rest = rest.dropFirst(count)
        }
    }

    /// Passes a complete download to `receive` in pieces, and deletes it.
    package func take(_ download: TabDownload, _ receive: ([UInt8]) async throws -> Void) async throws {
        let descriptor = try await threads.run { try self.openDownload(download) }
        defer { close(descriptor) }
        while true {
            let piece = try await threads.run {
                try [UInt8](unsafeUninitializedCapacity: Self.pieceBytes) { buffer, count in
                    let got = read(descriptor, buffer.baseAddress, buffer.count)
                    guard got >= 0 else { throw FileError(errno: errno, Self.subject) }
                    count = got
                }
            }
            if piece.isEmpty { return }
            try await receive(piece)
        }
    }

    /// A page that has taken over the browser could put a link to one of the worker's files there.
    private func openDownload(_ download: TabDownload) throws(FileError) -> Int32 {
        guard download.id.allSatisfy({ $0.isHexDigit || $0 == "-" }) else {
            throw FileError(.invalidPath, "a download", "has an id that is not valid")
        }
        let file = "\(downloads)/\(download.id)"
        let descriptor = open(file, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else { throw FileError(errno: errno, Self.subject) }
        var status = stat()
        guard fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG, status.st_nlink == 1,
            status.st_uid == owner?.userID ?? geteuid(), status.st_size == download.bytes
        else {
            close(descriptor)
            throw FileError(.notRegular, "a download", "is not the file that the browser has reported")
        }
        // If this fails, the file is deleted with the directory.
        unlink(file)
        return descriptor
    }
}
