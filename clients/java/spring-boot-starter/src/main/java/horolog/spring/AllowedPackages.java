package horolog.spring;

import java.util.List;
import java.util.regex.Pattern;

/** The allow-list of packages whose classes tasks may invoke without an annotation. It includes subpackages. */
final class AllowedPackages {
    static final String PROPERTY = "horolog.jobs.packages";

    private static final String IDENTIFIER = "\\p{javaJavaIdentifierStart}\\p{javaJavaIdentifierPart}*";
    private static final Pattern PACKAGE = Pattern.compile(IDENTIFIER + "(\\." + IDENTIFIER + ")*");

    private final List<String> packages;

    AllowedPackages(List<String> packages) {
        for (String name : packages) {
            if (!PACKAGE.matcher(name).matches()) {
                throw new IllegalArgumentException(
                        PROPERTY + " takes package names such as com.shop.jobs, not \"" + name + "\"");
            }
        }
        this.packages = List.copyOf(packages);
    }

    boolean isEmpty() {
        return packages.isEmpty();
    }

    boolean allows(String className) {
        return packages.stream().anyMatch(name -> className.startsWith(name + "."));
    }

    /** Returns the error for a call that needs a class outside the list. */
    static IllegalStateException refusal(String call, Class<?> type) {
        return new IllegalStateException(
                "%s is not allowed: no annotated method has this name. If it is an imported job, add the package of %s to %s"
                        .formatted(call, type.getName(), PROPERTY));
    }
}
