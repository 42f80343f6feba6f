/// The root directory of the package. For tests of files that are not part of a program.
package let packageRoot = #filePath.split(separator: "/", omittingEmptySubsequences: false).dropLast(4)
    .joined(separator: "/")
