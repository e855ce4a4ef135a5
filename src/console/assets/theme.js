// Applies the saved theme before the first paint.
"use strict";
{
  const theme = localStorage.getItem("theme");
  if (theme) document.documentElement.dataset.theme = theme;
}
