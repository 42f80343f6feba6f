import FleetModel
import RootedFiles

extension JobFailure {
    package init(_ error: FileError) {
        self.init(error.isTransient ? .transient : .permanent, code: error.code, message: error.description)
    }
}

extension ResultFiles {
    /// Opens the file for a result of a job.
    ///
    /// - Parameter path: `root:path` from the job's parameters; if nil, the path is derived from the job's key.
    package func sink(
        for context: JobContext, suffix: String = "", at path: String?, reserving bytes: Int64 = 0
    ) async throws -> FileSink {
        try await sink(
            type: context.type.name, key: context.key, token: context.token, suffix: suffix,
            at: try path.map { try RootedPath($0) }, reserving: bytes)
    }
}
